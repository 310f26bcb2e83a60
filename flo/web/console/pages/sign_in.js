import { request } from "../api.js";
import { Field } from "../dialog.js";
import { signIn } from "../session.js";
import { Alert, Card, Heading, Sentence } from "../ui.js";
import { html, useLayoutEffect, useRef, useState } from "../vendor/standalone.module.js";

/** Stands in place of the whole console. The address stays, and is shown afterwards. */
export function SignIn({ refusal }) {
  const [error, setError] = useState(refusal.code === "no_key" ? null : refusal.message);
  const form = useRef();
  useLayoutEffect(() => form.current.elements.key.focus(), []);
  const submit = async (event) => {
    event.preventDefault();
    const key = form.current.elements.key.value.trim();
    if (!/^[!-~]+$/.test(key)) return setError("invalid API key: paste the whole key, including `flo_`");
    try {
      await request("GET", "v1/access", { key });
      signIn(key);
    } catch (problem) {
      setError(problem.message);
    }
  };
  const note = html`This cluster needs an API key. Create one with <code>flo key create</code>.`;
  return html`<main class="sign-in stack">
    <${Heading} title="Sign in to Flo" note=${note} />
    <${Card}>
      <form ref=${form} class="inside" onSubmit=${submit}>
        <${Field} label="API key" name="key" type="password" autocomplete="off" required />
        ${error && html`<${Alert}><${Sentence} text=${error} /><//>`}
        <div class="actions">
          <button class="solid">Sign in</button>
          <span class="muted">The key stays in this tab until you close it.</span>
        </div>
      </form>
    <//>
  </main>`;
}
