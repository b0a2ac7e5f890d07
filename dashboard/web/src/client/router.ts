// The page's URL as state. Plain links navigate without a reload, and keep the selected namespace.
import { type Query, withQuery } from "../core/resources.ts";
import { Cell, useCell } from "./cell.ts";

export const url = new Cell(new URL(location.href));

function update(): void {
  url.set(new URL(location.href));
}

/** Adds the selected namespace to a path that has none. */
export function scoped(path: string): string {
  return /[?&]ns=/.test(path) ? path : withQuery(path, { ns: url.value.searchParams.get("ns") ?? undefined });
}

export function navigate(path: string): void {
  const target = scoped(path);
  if (target !== location.pathname + location.search) history.pushState(null, "", target);
  update();
}

/** Changes parameters of the current page without adding to the history. Empty values are removed. */
export function setQuery(query: Query): void {
  history.replaceState(null, "", withQuery(location.pathname, { ...Object.fromEntries(url.value.searchParams), ...query }));
  update();
}

export function useParameter(name: string): [string, (value: string) => void] {
  return [useCell(url).searchParams.get(name) ?? "", (value) => setQuery({ [name]: value })];
}

addEventListener("popstate", update);
addEventListener("click", (event) => {
  const anchor = event.target instanceof Element ? event.target.closest("a") : null;
  const href = anchor?.getAttribute("href");
  const modified = event.metaKey || event.ctrlKey || event.shiftKey || event.altKey;
  if (!href?.startsWith("/") || anchor?.target || modified || event.defaultPrevented) return;
  event.preventDefault();
  navigate(href);
});
