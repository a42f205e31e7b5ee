// Formats numbers, times and lists.
// @ts-check

export const SHORT = new Intl.NumberFormat('en', {
  notation: 'compact',
  maximumSignificantDigits: 3,
});
export const NATURAL = new Intl.Collator('en', { numeric: true });
export const LIST = new Intl.ListFormat('en-GB');

/** @type {<T>(items: T[], numberOf: (item: T) => number) => number} */
export const sum = (items, numberOf) => items.reduce((total, item) => total + numberOf(item), 0);
/** @type {(number: number) => string} */
export const whole = (number) => Math.round(number).toLocaleString('en');
/** @type {(count: number, one: string, many: string) => string} */
export const counted = (count, one, many) => `${whole(count)} ${count === 1 ? one : many}`;
/** @type {(names: string[]) => string} */
export const some = (names) =>
  LIST.format(names.length > 3 ? [...names.slice(0, 2), `${names.length - 2} more`] : names);
/** @type {(text: string, max: number) => string} */
export const truncated = (text, max) => text.length > max ? `${text.slice(0, max)}…` : text;

/** @type {(us: number) => string} */
export function duration(us) {
  const [unit, size] = us < 999.5 ? ['µs', 1] : us < 999_500 ? ['ms', 1e3] : ['s', 1e6];
  return `${Number((us / size).toPrecision(3))} ${unit}`;
}

/** @type {(bytes: number) => string} */
export function size(bytes) {
  const power = [4, 3, 2, 1].find((it) => bytes >= 1000 * 1024 ** (it - 1)) ?? 0;
  return `${Number((bytes / 1024 ** power).toPrecision(3))} ${
    ['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]
  }`;
}

/** Formats a Unix time with its zone. Today has no date. @type {(ms: number) => string} */
export function moment(ms) {
  const time = new Date(ms);
  const isToday = time.toDateString() === new Date().toDateString();
  return time[isToday ? 'toLocaleTimeString' : 'toLocaleString']([], { timeZoneName: 'short' });
}

/** Formats a long duration. A negative one counts as zero. @type {(ms: number) => string} */
export function timeSpan(ms) {
  const seconds = Math.max(0, ms) / 1000;
  const [unit, size] = seconds < 120 ? ['s', 1] : seconds < 7200 ? ['min', 60] : ['h', 3600];
  return `${whole(seconds / size)} ${unit}`;
}

/** The dashboard truncates a state or a reply to this many characters. */
const JSON_MAX = 20_000;

/**
 * Indents JSON as text, since parsing it would round numbers beyond 2^53.
 * @type {(json: string) => string}
 */
export function indented(json) {
  let depth = 0;
  const line = (/** @type {number} */ step) => '\n' + '  '.repeat(depth += step);
  const text = json.slice(0, JSON_MAX).trim().replace(
    /"(?:[^"\\]|\\.)*"?|\{}|\[]|[{}[\],:]/g,
    (token) => {
      if (token === '{' || token === '[') return token + line(1);
      if (token === '}' || token === ']') return line(-1) + token;
      return token === ',' ? token + line(0) : token === ':' ? ': ' : token;
    },
  );
  return json.length > JSON_MAX
    ? `${text}\n… and ${whole(json.length - JSON_MAX)} more characters`
    : text;
}
