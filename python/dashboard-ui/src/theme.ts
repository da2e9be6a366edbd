// The theme is the system's until the user chooses one.

import { persistent, Store } from "./store";

const chosen = persistent("theme");
const system = matchMedia("(prefers-color-scheme: dark)");

export const theme = new Store("light");

function apply(): void {
  const name = chosen.value || (system.matches ? "dark" : "light");
  document.documentElement.dataset.theme = name;
  theme.set(name);
}
chosen.subscribe(apply);
system.addEventListener("change", apply);

export function toggleTheme(): void {
  chosen.set(theme.value === "dark" ? "light" : "dark");
}

/** A color of the current theme, for a canvas. */
export function color(name: string): string {
  return getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
}
