import { parseArgs } from 'node:util'
import { DATA_PATH } from './run-record.mjs'

/**
 * Parses a benchmark's command line. `--help` prints the options and exits.
 *
 * Each option is `{ help, default, quick }`, and has the type of its default. `--quick` switches to
 * the `quick` defaults. Positional arguments are allowed, and required, if `usage` ends with "…".
 */
export function readFlags(usage, options, args = process.argv.slice(2)) {
  const all = Object.entries({ ...options, data: { help: 'data directory, on a real disk', default: DATA_PATH } })
  if (all.some(([, { quick }]) => quick !== undefined)) {
    all.push(['quick', { help: 'run a smoke test and record nothing', default: false }])
  }
  const types = all.map(([name, option]) => [name, { type: option.default === false ? 'boolean' : 'string' }])
  const allowPositionals = usage.endsWith('…')
  /** @type {{ values: Record<string, unknown>, positionals: string[] }} */
  const { values, positionals } = parseArgs({
    args,
    allowPositionals,
    options: { help: { type: 'boolean' }, ...Object.fromEntries(types) },
  })
  if (values.help || (allowPositionals && positionals.length === 0)) {
    console.log([`npm run bench -- ${usage} [options]`, ...all.map(helpLine)].join('\n'))
    process.exit(0)
  }
  const flags = { positionals }
  for (const [name, option] of all) {
    const value = values[name] ?? (values.quick ? option.quick : undefined) ?? option.default
    flags[name] = typeof option.default === 'number' ? Number(value) : value
    if (Number.isNaN(flags[name])) throw new Error(`--${name} must be a number, not "${value}"`)
  }
  return flags
}

function helpLine([name, { help, default: value = false }]) {
  return `  --${name.padEnd(15)}${help}${value === false ? '' : ` (default: ${value})`}`
}
