/**
 * Parses the log of V8's `--log-ic`. Its lines have no file name:
 * `LoadIC,address,µs,line,column,old state,new state,hidden class,property,…`
 *
 * A site that sees more than four hidden classes is megamorphic (`N`) and uses a global cache. It
 * shows up here only when that cache misses too.
 */

/**
 * Counts the misses per site, most frequent first.
 *
 * @param {string} log
 * @param {number} fromMicros the end of the warm-up
 * @returns {{ line: number, column: number, property: string, count: number }[]}
 */
export function accessMisses(log, fromMicros) {
  const misses = new Map()
  for (const row of log.split('\n')) {
    const [kind, , micros, line, column, , , , property] = row.split(',')
    if (!kind.endsWith('IC') || property === undefined || Number(micros) < fromMicros) continue
    const place = `${line},${column},${property}`
    misses.set(place, (misses.get(place) ?? 0) + 1)
  }
  const found = [...misses].map(([place, count]) => {
    const [line, column, property] = place.split(',')
    return { line: Number(line), column: Number(column), property, count }
  })
  return found.sort((a, b) => b.count - a.count)
}

/**
 * Returns the files that mention the property at this position.
 *
 * @param {{ line: number, column: number, property: string }} miss
 * @param {ReadonlyMap<string, readonly string[]>} sources the lines of each file
 */
export function filesWith({ line, column, property }, sources) {
  return [...sources].flatMap(([file, lines]) => {
    // V8 counts from one, and points at the name, or at the dot or bracket before it.
    const at = lines[line - 1]?.indexOf(property, Math.max(0, column - 2)) ?? -1
    return at >= 0 && at <= column + 1 ? [file] : []
  })
}
