// All that selects a view is in the URL's fragment, such as #/pods?namespace=shop&filter=web. The token is not.

import { persistent, Store } from "./store";

export type Params = Record<string, string | undefined>;

export interface Route {
  page: string;
  params: Params;
}

export const token = persistent("token");

export function queryString(params: Params): string {
  const text = new URLSearchParams(Object.entries(params).filter((entry): entry is [string, string] => !!entry[1]));
  return text.toString() && `?${text}`;
}

export function href(page: string, params: Params = {}): string {
  return `#/${page}${queryString(params)}`;
}

function read(): Route {
  if (location.hash.startsWith("#token=")) {
    token.set(location.hash.slice("#token=".length));
    history.replaceState(null, "", href(""));
  }
  const [, page = "", query = ""] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { page, params: Object.fromEntries(new URLSearchParams(query)) };
}

export const route = new Store(read());
addEventListener("hashchange", () => route.set(read()));

/** The namespace that the user chose for lists. An object's own namespace is not a choice. */
export const chosenNamespace = new Store<string | undefined>(undefined);
route.subscribe(({ params }) => params.name || chosenNamespace.set(params.namespace));

/** Changes parameters of the current page, without an entry in the history. */
export function setParams(changes: Params): void {
  const next = { page: route.value.page, params: { ...route.value.params, ...changes } };
  route.set(next);
  history.replaceState(null, "", href(next.page, next.params));
}
