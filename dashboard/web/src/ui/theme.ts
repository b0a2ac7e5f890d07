import { Cell } from "../client/cell.ts";

const THEME_KEY = "dhow.theme";
const system = matchMedia("(prefers-color-scheme: dark)");

export const dark = new Cell(false);

function apply(): void {
  const chosen = localStorage.getItem(THEME_KEY);
  const isDark = chosen ? chosen === "dark" : system.matches;
  document.documentElement.dataset.theme = isDark ? "dark" : "light";
  dark.set(isDark);
}

/** Switches between light and dark. A choice that equals the system's setting follows the system from then on. */
export function toggleTheme(): void {
  if (dark.value !== system.matches) localStorage.removeItem(THEME_KEY);
  else localStorage.setItem(THEME_KEY, dark.value ? "light" : "dark");
  apply();
}

system.addEventListener("change", apply);
apply();
