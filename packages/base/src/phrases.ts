import { distance as editDistance } from 'fastest-levenshtein'

/** Names all nodes of a small cluster, and keeps a message short in a large one. */
const LISTED_MAX = 6

/** "node 2", "nodes 2 and 3", or "ranges 1, 2, 3, 4, 5, 6 and 11 more". */
export function listIds(noun: string, ids: readonly number[]): string {
  if (ids.length === 1) return `${noun} ${ids[0]}`
  const words = [...ids]
    .sort((a, b) => a - b)
    .slice(0, LISTED_MAX)
    .map(String)
  if (ids.length > LISTED_MAX) words.push(`${ids.length - LISTED_MAX} more`)
  return `${noun}s ${words.slice(0, -1).join(', ')} and ${words.at(-1)}`
}

/** Rounds to one unit: "840 ms", "1.5 s", "12 s", "5 min" or "3 h". */
export function roughDuration(ms: number): string {
  if (Math.round(ms) < 1_000) return `${Math.round(ms)} ms`
  if (ms < 2_000) return `${tenths(ms / 1_000)} s`
  if (ms < 120_000) return `${Math.round(ms / 1_000)} s`
  return ms < 7_200_000 ? `${Math.round(ms / 60_000)} min` : `${Math.round(ms / 3_600_000)} h`
}

/** For a prediction, which is never exact to a fraction of a second: "about 12 s". */
export function estimatedDuration(ms: number): string {
  return ms < 1_000 ? 'less than a second' : `about ${roughDuration(Math.round(ms / 1_000) * 1_000)}`
}

/** Switches to KiB or GiB where MiB would read badly. Only zero bytes are "0 MiB". */
export function mebibytes(bytes: number): string {
  if (bytes > 0 && bytes <= 1_023 * 2 ** 10) return `${Math.ceil(bytes / 2 ** 10)} KiB`
  return bytes < 10 * 2 ** 30 ? `${tenths(bytes / 2 ** 20)} MiB` : `${tenths(bytes / 2 ** 30)} GiB`
}

const tenths = (value: number): number => Math.round(value * 10) / 10

/** The known word with the smallest edit distance, if that is at most `editsMax`. */
export function nearest(
  word: string,
  known: Iterable<string>,
  editsMax = Math.max(2, Math.floor(word.length / 3)),
): string | undefined {
  let best: string | undefined
  let bestDistance = editsMax + 1
  for (const candidate of known) {
    const distance = editDistance(word.toLowerCase(), candidate.toLowerCase())
    if (distance < bestDistance) {
      best = candidate
      bestDistance = distance
    }
  }
  return best
}
