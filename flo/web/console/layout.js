// Places the boxes and arrows of a directed graph, from top to bottom.
//
// Boxes are in the even rows, the labels of arrows in the odd ones. An arrow has a cell in each row
// that it crosses, so it never runs through a box; arrows to the same box share these cells.

const GAP = 18;
const ROW_GAP = 20;
const LABEL_HEIGHT = 16;
const MARGIN = 12;
const SWEEPS = 8;
const CELLS_MAX = 10_000;

/** Gives each box its `row`, and marks the arrows that close a circle as `back`. */
function rank(boxes, arrows) {
  const leaving = Map.groupBy(arrows, ({ from }) => from);
  const isOpen = new Map();
  const finished = [];
  const visit = (box) => {
    isOpen.set(box, true);
    for (const arrow of leaving.get(box) ?? []) {
      if (isOpen.get(arrow.to)) arrow.back = true;
      else if (!isOpen.has(arrow.to)) visit(arrow.to);
    }
    isOpen.set(box, false);
    finished.push(box);
  };
  for (const box of boxes) {
    box.row = 0;
    if (!isOpen.has(box)) visit(box);
  }
  for (const box of finished.reverse()) {
    for (const { to, back } of leaving.get(box) ?? []) {
      if (!back) to.row = Math.max(to.row, box.row + 2);
    }
  }
}

/** The cells by row. Each arrow gets its `cells`, from the upper box to the lower one. */
function rowsOf(boxes, arrows) {
  const rows = [];
  const add = (cell) => {
    (rows[cell.row] ??= []).push(Object.assign(cell, { above: new Set(), below: new Set() }));
    return cell;
  };
  boxes.forEach(add);
  const lanes = new Map(boxes.map((box) => [box, new Map()]));
  for (const arrow of arrows) {
    const [upper, lower] = arrow.back ? [arrow.to, arrow.from] : [arrow.from, arrow.to];
    const lane = arrow.back ? new Map() : lanes.get(lower);
    const labelRow = arrow.from.row + (arrow.back ? -1 : 1);
    arrow.label = add({ row: labelRow, width: arrow.width, height: LABEL_HEIGHT });
    arrow.cells = [upper];
    for (let row = upper.row + 1; row < lower.row; row++) {
      if (row !== labelRow && !lane.has(row)) lane.set(row, add({ row, width: 0, height: 0 }));
      arrow.cells.push(row === labelRow ? arrow.label : lane.get(row));
    }
    arrow.cells.push(lower);
    arrow.cells.slice(1).forEach((cell, at) => {
      cell.above.add(arrow.cells[at]);
      arrow.cells[at].below.add(cell);
    });
  }
  return rows;
}

/** Moves the cells of a row as near to their neighbours on one side as their widths allow. */
function settle(row, sides, mayReorder) {
  for (const cell of row) {
    const near = sides.flatMap((side) => [...cell[side]].map(({ x }) => x ?? 0));
    cell.wish = near.length ? near.reduce((sum, x) => sum + x) / near.length : (cell.x ?? 0);
  }
  if (mayReorder) row.sort((a, b) => a.wish - b.wish);
  // Cells that would overlap form a block, which lies at the mean of their wishes.
  const blocks = [];
  let offset = 0;
  for (const cell of row) {
    cell.offset = offset + cell.width / 2;
    offset += cell.width + GAP;
    const block = { cells: [cell], sum: cell.wish - cell.offset };
    const mean = ({ cells, sum }) => sum / cells.length;
    while (blocks.length && mean(blocks.at(-1)) > mean(block)) {
      const { cells, sum } = blocks.pop();
      Object.assign(block, { cells: [...cells, ...block.cells], sum: sum + block.sum });
    }
    blocks.push(block);
  }
  for (const { cells, sum } of blocks) {
    for (const cell of cells) cell.x = sum / cells.length + cell.offset;
  }
}

/** Puts the cells that an arrow passes into one column, if each row has room there. */
function straighten({ cells }, rows) {
  const lane = cells.filter(({ width }) => !width);
  const fits = (x) =>
    lane.every((cell) => {
      const row = rows[cell.row];
      const [left, right] = [-1, 1].map((side) => row[row.indexOf(cell) + side]);
      const isClear = (other, side) => !other || side * (other.x - x) > other.width / 2 + GAP - 1;
      return isClear(left, -1) && isClear(right, 1);
    });
  const all = lane.map(({ x }) => x);
  const x = [Math.max(...all), Math.min(...all)].find(fits);
  if (x !== undefined) for (const cell of lane) cell.x = x;
}

/** The line of an arrow: straight through each row, and curved between rows. */
function lineOf({ cells, back }) {
  const points = cells.flatMap((cell, at) => {
    const isBox = at === 0 || at === cells.length - 1;
    const half = (isBox ? cell.height : cell.rowHeight) / 2;
    // An arrow that leads up meets its boxes beside those that lead down.
    const side = isBox && back ? Math.sign(cells[at ? at - 1 : 1].x - cell.x) || 1 : 0;
    const x = cell.x + (side * cell.width) / 3;
    return [
      [x, cell.y - half],
      [x, cell.y + half],
    ];
  });
  const way = back ? points.slice(1, -1).reverse() : points.slice(1, -1);
  return way
    .map(([x, y], at) => {
      if (!at) return `M${x} ${y}`;
      const [lastX, lastY] = way[at - 1];
      const middle = (y + lastY) / 2;
      return `C${lastX} ${middle} ${x} ${middle} ${x} ${y}`;
    })
    .join("");
}

/**
 * Boxes have a `width` and a `height`, and get the `x` and `y` of their centres. Arrows have the
 * boxes `from` and `to`, which differ, and the `width` of their label; they get a `line`, and a
 * `label` with `x` and `y`. Returns the size of the picture, or null if it would be too large.
 */
export function place(boxes, arrows) {
  rank(boxes, arrows);
  const crossed = arrows.reduce((sum, { from, to }) => sum + Math.abs(from.row - to.row), 0);
  if (crossed > CELLS_MAX) return null;
  const rows = rowsOf(boxes, arrows);
  for (let sweep = 0; sweep < SWEEPS; sweep++) {
    for (const row of rows) settle(row, ["above"], true);
    for (const row of rows.toReversed()) settle(row, ["below"], true);
  }
  for (const row of rows) settle(row, ["above"], true);
  for (let sweep = 0; sweep < SWEEPS; sweep++) {
    for (const row of rows) settle(row, ["above", "below"], false);
  }
  for (const arrow of arrows) straighten(arrow, rows);
  const cells = rows.flat();
  const left = Math.min(...cells.map(({ x, width }) => x - width / 2)) - MARGIN;
  let top = MARGIN;
  for (const row of rows) {
    const rowHeight = Math.max(...row.map(({ height }) => height));
    for (const cell of row) {
      Object.assign(cell, { x: Math.round(cell.x - left), y: top + rowHeight / 2, rowHeight });
    }
    top += rowHeight + ROW_GAP;
  }
  for (const arrow of arrows) arrow.line = lineOf(arrow);
  const right = Math.max(...cells.map(({ x, width }) => x + width / 2));
  return { width: Math.ceil(right) + MARGIN, height: top - ROW_GAP + MARGIN };
}
