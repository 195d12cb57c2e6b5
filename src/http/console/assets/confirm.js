// The dialog that asks before every change.

import * as api from "./api.js";
import { h, patch } from "./dom.js";
import { form, messageOf, notice, toast, valuesOf } from "./widgets.js";

/** @import { Child } from "./dom.js" */
/** @import { Context } from "./widgets.js" */
/** @typedef {Record<string, string>} Values */
/**
 * A change shows what it will act on, and acts only on that. `load` reads it when the dialog opens. If it depends on the fields,
 * `review` reads it, and the change needs a further press.
 * @template Loaded, Reviewed
 * @typedef {object} Change
 * @property {string} label The text of both the button and its confirmation.
 * @property {Child} title
 * @property {() => Promise<Loaded>} [load]
 * @property {(loaded: Loaded) => Child} body The consequences, and any fields.
 * @property {(values: Values, data: FormData) => Promise<[content: Child, reviewed: Reviewed]>} [review]
 * @property {(values: Values, seen: {data: FormData, loaded: Loaded, reviewed: Reviewed, closed: AbortSignal}) => Promise<string>} run
 *   Resolves with a message.
 * @property {() => unknown} [then]
 * @property {boolean} [harmless]
 * @property {boolean} [stoppable] `run` stops when the dialog is closed.
 */

/**
 * A button for operators that asks before it makes a change. Viewers do not see it.
 * @template Loaded, Reviewed
 * @param {Context} context
 * @param {Change<Loaded, Reviewed>} change
 */
export function action(context, change) {
  const onclick = () => confirm(context, change);
  return context.operator && h("button", { type: "button", onclick }, change.label);
}

/**
 * @template Loaded, Reviewed
 * @param {Context} context
 * @param {Change<Loaded, Reviewed>} change
 */
export async function confirm(context, change) {
  const { label, title, load, body, review, run, then, harmless, stoppable } = change;
  const closing = new AbortController();
  const dialog = h("dialog", { "aria-labelledby": "dialog-title" });
  const close = () => dialog.close();
  dialog.onclose = () => (dialog.remove(), closing.abort());
  context.signal.addEventListener("abort", close, { signal: closing.signal });
  const heading = h("h2", { id: "dialog-title" }, title);
  const cancel = h("button", { type: "button", onclick: close }, "Cancel");
  const showOnly = (/** @type {Child} */ content) =>
    dialog.replaceChildren(
      h("div", { class: "stack" }, heading, content, h("div", { class: "actions" }, cancel)),
    );
  showOnly(h("p", { class: "dim", role: "status" }, "Loading…"));
  document.body.append(dialog);
  dialog.showModal();

  const result = h("div", { class: "stack problem", role: "status" });
  const proceed = h("button");
  /** @type {[Child, Reviewed] | undefined} The review of the fields as they are now. */
  let current;
  let edits = 0;
  /** @param {[Child, Reviewed]} [next] */
  function setReview(next) {
    current = next;
    const isDue = review && !current;
    patch(result, current?.[0]);
    proceed.textContent = isDue ? "Continue" : label;
    proceed.className = harmless || isDue ? "primary" : "danger";
  }
  /** @param {FormData} data */
  async function runReview(data) {
    const before = edits;
    const next = await review?.(valuesOf(data), data);
    if (edits === before) setReview(next);
  }
  /** @type {Loaded} */
  let loaded;
  /** @type {(values: Values, data: FormData) => Promise<void>} */
  async function submit(values, data) {
    if (review && !current) return runReview(data);
    const reviewed = /** @type {Reviewed} */ (current?.[1]);
    const askBeforeLeaving = (/** @type {Event} */ event) => event.preventDefault();
    addEventListener("beforeunload", askBeforeLeaving);
    cancel.textContent = stoppable ? "Stop" : "Close and let it finish";
    try {
      toast(await run(values, { data, loaded, reviewed, closed: closing.signal }));
      close();
      then?.();
    } catch (error) {
      setReview();
      if (!dialog.open) toast(`${label} failed. ${explain(error)}`);
      throw new Error(explain(error), { cause: error });
    } finally {
      removeEventListener("beforeunload", askBeforeLeaving);
      cancel.textContent = "Cancel";
    }
  }

  try {
    loaded = /** @type {Loaded} */ (await load?.());
    const fields = form({ class: "stack" }, submit, body(loaded), result);
    fields.oninput = () => (edits++, setReview());
    setReview();
    if (review && fields.checkValidity()) await runReview(new FormData(fields));
    fields.prepend(heading);
    fields.append(h("div", { class: "actions" }, cancel, proceed));
    dialog.replaceChildren(fields);
    /** @type {HTMLElement | null} */ (
      fields.querySelector("input, select, textarea, button")
    )?.focus();
  } catch (error) {
    showOnly(notice("bad", explain(error)));
  }
}

/**
 * Says what to do if another operator has come first.
 * @param {unknown} error
 */
function explain(error) {
  const status = error instanceof api.ApiError && error.status;
  if (status === 404) return "It no longer exists. Another operator may have removed it.";
  return status === 412
    ? `${messageOf(error)} Cancel, and look at its present state.`
    : messageOf(error);
}
