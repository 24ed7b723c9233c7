// Shows why a request ended as it did, as `kgents why` does.
import { html } from "./vendor/preact.js";
import { useApi } from "./api.js";
import { card, link, loaded, submitted } from "./widgets.js";

/** @import { Json } from "./api.js" */

/** @param {{server?: string, query: Record<string, string>, member?: Json}} props `server` is the path's second segment, an event */
export function Why({ server, query, member }) {
  const id = server ?? query.id ?? "";
  const found = useApi(`why?${new URLSearchParams({ id })}`);
  const search = submitted((fields) => {
    location.assign(link("why", fields));
    found.reload();
  });
  return html`
    <form class="row" key=${id} onSubmit=${search}>
      <input name="id" size="36" aria-label="Event, trace or task" placeholder="event, trace or task; empty for your last failure" defaultValue=${id} />
      <button class="primary">Explain</button>
    </form>
    ${loaded(found, ({ text, event }) => card("Explanation", html`<pre>${text}</pre>`,
      event && member?.actions.includes("audit") && html`<a href=${link("audit", { event })}>All calls of the request</a>`))}`;
}
