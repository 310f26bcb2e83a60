"""Checks the contrast and width of a page."""

from tests.web.console.console import Console

CONTRAST_MIN = 4.5

# The text whose contrast with what lies behind it is lowest, by the formula of WCAG 2.
WEAKEST = """() => {
  const canvas = new OffscreenCanvas(1, 1).getContext("2d", { willReadFrequently: true });
  const lightOf = (colours) => {
    for (const colour of colours) {
      canvas.fillStyle = colour;
      canvas.fillRect(0, 0, 1, 1);
    }
    const [red, green, blue] = Array.from(canvas.getImageData(0, 0, 1, 1).data, (byte) =>
      byte < 11 ? byte / 3294.6 : ((byte / 255 + 0.055) / 1.055) ** 2.4);
    return 0.05 + 0.2126 * red + 0.7152 * green + 0.0722 * blue;
  };
  const grounds = (at) =>
    at ? [...grounds(at.parentElement), getComputedStyle(at).backgroundColor] : [];
  return [...document.querySelectorAll("#app *")]
    .filter((at) => at.checkVisibility() && [...at.childNodes].some((each) => each.data?.trim()))
    .map((at) => {
      const ratio = lightOf(grounds(at)) / lightOf([getComputedStyle(at).color]);
      return [Math.max(ratio, 1 / ratio), at.outerHTML];
    })
    .sort((a, b) => a[0] - b[0])[0];
}"""
TOO_WIDE = """() => [...document.querySelectorAll("html, .scrolls, dialog")]
  .filter((each) => each.scrollWidth > each.clientWidth)
  .map((each) => each.outerHTML.slice(0, 200))"""


async def looks_right(console: Console, name: str) -> None:
    assert await console.page.evaluate(TOO_WIDE) == [], name
    contrast, text = await console.page.evaluate(WEAKEST)
    assert contrast >= CONTRAST_MIN, text
