/** Turns the results of all rounds into medians, ratios and tables. */
const MEDIANS = [
  'requestsPerSec',
  'p50Ms',
  'p99Ms',
  'cpuMicrosPerRequest',
  'clientCpuMicrosPerRequest',
  'entriesPerSync',
  'writesPerSync',
]

/** Each round is a map from scenario names to their results. */
export function summarise(scenarios, rounds) {
  return scenarios.map(({ name, target, operation, connections }) => {
    const figures = rounds.map((round) => round.get(name))
    const row = { name }
    for (const figure of MEDIANS) {
      const values = figures.map((one) => one[figure]).filter((value) => value !== undefined)
      if (values.length > 0) row[figure] = rounded(median(values))
    }
    if (target !== 'bare') {
      const bare = `${operation}-${connections}-bare`
      const ratios = rounds.map((round) => round.get(name).requestsPerSec / round.get(bare).requestsPerSec)
      Object.assign(row, summariseRatios(ratios))
    }
    const errors = figures.map((one) => one.errors).filter((one) => Object.keys(one).length > 0)
    if (errors.length > 0) row.errors = errors
    return row
  })
}

export function median(values) {
  const sorted = [...values].sort((a, b) => a - b)
  const middle = Math.floor(sorted.length / 2)
  return sorted.length % 2 === 1 ? sorted[middle] : (sorted[middle - 1] + sorted[middle]) / 2
}

/** Each column is `[title, field, decimal places]`. */
const COLUMNS = [
  ['', 'name'],
  ['req/s', 'requestsPerSec', 0],
  ['p50 ms', 'p50Ms', 2],
  ['p99 ms', 'p99Ms', 2],
  ['of bare', 'ratio', 2],
  ['CPU µs/req', 'cpuMicrosPerRequest', 0],
  ['client µs/req', 'clientCpuMicrosPerRequest', 0],
  ['entries/sync', 'entriesPerSync', 1],
  ['writes/sync', 'writesPerSync', 1],
]

export function formatRows(rows, columns = COLUMNS) {
  const cells = [
    columns.map(([title]) => title),
    ...rows.map((row) => columns.map(([, figure, digits]) => formatCell(row[figure], digits))),
  ]
  const widths = columns.map((_, column) => Math.max(...cells.map((line) => line[column].length)))
  return cells
    .map((line) => line.map((cell, i) => (i === 0 ? cell.padEnd(widths[i]) : cell.padStart(widths[i]))).join('  '))
    .join('\n')
}

function formatCell(value, digits) {
  if (value === undefined) return ''
  return typeof value === 'number' ? value.toFixed(digits) : value
}

export function formatGoals(goals, rows) {
  return goals.flatMap(({ scenarios, figure, atLeast, unit }) =>
    rows
      .filter(({ name }) => scenarios.includes(name))
      .map(
        (row) =>
          `${row[figure] >= atLeast ? 'reached' : 'MISSED '}  ${row.name}: ${row[figure]} ${unit}, goal ${atLeast}`,
      ),
  )
}

/** Rounds to four significant digits. */
export function rounded(value) {
  return Number(value.toPrecision(4))
}

export function roundAll(figures) {
  return Object.fromEntries(
    Object.entries(figures).map(([name, value]) => [name, typeof value === 'number' ? rounded(value) : value]),
  )
}

export function summariseRatios(ratios) {
  return roundAll({ ratio: median(ratios), ratioMin: Math.min(...ratios), ratioMax: Math.max(...ratios) })
}

/** Prints the rows that had failed requests, and returns the exit code. */
export function reportErrors(rows) {
  const failed = rows.filter(({ errors }) => errors !== undefined)
  for (const { name, errors } of failed) console.log(`FAILED  ${name}: ${JSON.stringify(errors)}`)
  return failed.length > 0 ? 1 : 0
}
