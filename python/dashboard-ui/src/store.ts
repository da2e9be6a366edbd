// State that lives outside the components.

import { useEffect, useState } from "preact/hooks";

export class Store<T> {
  private readonly listeners = new Set<(value: T) => void>();

  constructor(public value: T) {}

  set(value: T): void {
    this.value = value;
    for (const listener of this.listeners) listener(value);
  }

  /** Returns the function that ends the subscription. */
  subscribe(listener: (value: T) => void): () => void {
    this.listeners.add(listener);
    listener(this.value);
    return () => this.listeners.delete(listener);
  }
}

export function useStore<T>(store: Store<T>): T {
  const [, setValue] = useState(store.value);
  useEffect(() => store.subscribe(setValue), [store]);
  return store.value;
}

/** A store in localStorage, which all tabs of this origin share. */
export function persistent(key: string): Store<string> {
  const store = new Store(localStorage.getItem(key) ?? "");
  store.subscribe((value) => localStorage.setItem(key, value));
  addEventListener("storage", (event) => event.key === key && store.set(localStorage.getItem(key) ?? ""));
  return store;
}

export const visible = new Store(!document.hidden);
document.addEventListener("visibilitychange", () => visible.set(!document.hidden));
