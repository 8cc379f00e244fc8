import { readFileSync } from 'node:fs'

/** The newest recorded row of each name, from runs with the default limit, load and placement. */
export function latestRows() {
  const lines = readFileSync(new URL('../results.jsonl', import.meta.url), 'utf8')
    .trimEnd()
    .split('\n')
  const runs = lines.map((line) => JSON.parse(line)).filter(({ benchmark }) => benchmark === 'scale')
  const usual = runs.filter(
    ({ layout, coresPerNode, inFlight }) => !layout && coresPerNode === 0.15 && inFlight === 1_200,
  )
  const rows = usual.flatMap(({ rows, connections }) =>
    rows.filter(({ via }) => via !== 'http' || connections === 1_200),
  )
  return new Map(rows.map((row) => [row.name, row]))
}
