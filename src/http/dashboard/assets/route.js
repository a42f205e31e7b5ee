// Maps the address to a view, and an actor to its address.
// @ts-check

/** The view that the address selects, as in `#top?by=size`. */
export function route() {
  const [view, ...query] = location.hash.slice(1).split('?');
  return { view, parameters: new URLSearchParams(query.join('?')) };
}

/**
 * The link to an actor's page. A placeholder for a key leads nowhere.
 * @type {(type: string, key: string) => Link}
 */
export function actorLink(type, key) {
  const text = `${type} ${key}`;
  if (['<hidden>', '<secret>'].includes(key)) return { text };
  return { text, href: `#actor?${new URLSearchParams({ type, key })}` };
}
