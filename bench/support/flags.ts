import { parseArgs } from 'node:util'
import { DATA_PATH } from './run-directory.js'

/**
 * Parses a benchmark's command line. `--help` prints the options and exits.
 *
 * Each option is `{ help, default, quick }`, and has the type of its default. `--quick` switches to
 * the `quick` defaults. An option with `oneOf` takes one of those words, and one with `listOf`
 * becomes an array of them. Positional arguments are allowed, and required, if `usage` ends
 * with "…".
 */
export function readFlags(usage, options, args = process.argv.slice(2)) {
  const all = Object.entries({ ...options, data: { help: 'data directory, on a real disk', default: DATA_PATH } })
  if (all.some(([, { quick }]) => quick !== undefined)) {
    all.push(['quick', { help: 'run a smoke test, whose figures mean nothing', default: false }])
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
    flags[name] = parseValue(name, option, value)
  }
  return flags
}

function parseValue(name, { default: usual, oneOf, listOf }, value) {
  if (typeof usual === 'number') {
    if (!(Number(value) >= 0)) throw new Error(`--${name} must be a number, not "${value}"`)
    return Number(value)
  }
  const allowed = oneOf ?? listOf
  if (allowed === undefined || value === undefined) return value
  const words = listOf === undefined ? [value] : value.split(',').filter((word) => word !== '')
  if (!words.every((word) => allowed.includes(word))) throw new Error(`--${name} takes only ${allowed.join(', ')}`)
  return listOf === undefined ? value : words
}

function helpLine([name, { help, default: value, oneOf, listOf }]) {
  const choices = oneOf ? `: ${oneOf.join(' or ')}` : listOf ? `: any of ${listOf.join(',')}` : ''
  return `  --${name.padEnd(15)}${help}${choices}${value ? ` (default: ${value})` : ''}`
}
