import { parseArgs } from 'node:util'
import { DATA_PATH } from './run-directory.ts'

export interface Option {
  help?: string
  default?: string | number | boolean
  quick?: string | number | boolean
  oneOf?: readonly string[]
  listOf?: readonly string[]
}

type ValueOf<O> = O extends { listOf: readonly (infer Word)[] }
  ? Word[]
  : O extends { oneOf: readonly (infer Word)[] }
    ? Word
    : O extends { default: number }
      ? number
      : O extends { default: boolean }
        ? boolean
        : string

/** The parsed values of these options. One without a default may be undefined. */
export type Flags<Options> = {
  -readonly [Name in keyof Options]:
    | ValueOf<Options[Name]>
    | (Options[Name] extends { default: unknown } ? never : undefined)
}

interface CommonFlags {
  data: string
  quick?: boolean
  positionals: string[]
}

/** The keys of a table, as choices for `oneOf` or `listOf`. */
export function namesOf<Table extends object>(table: Table) {
  return Object.keys(table) as (keyof Table & string)[]
}

/**
 * Parses a benchmark's command line. `--help` prints the options and exits.
 *
 * Each option is `{ help, default, quick }`, and has the type of its default. `--quick` switches to
 * the `quick` defaults. An option with `oneOf` takes one of those words, and one with `listOf`
 * becomes an array of them. Positional arguments are required if `usage` ends with "…", and
 * optional if it ends with "…]".
 */
export function readFlags<const Options extends Record<string, Option>>(
  usage: string,
  options: Options,
  args = process.argv.slice(2),
) {
  const all = Object.entries<Option>({
    ...options,
    data: { help: 'data directory, on a real disk', default: DATA_PATH },
  })
  if (all.some(([, { quick }]) => quick !== undefined)) {
    all.push(['quick', { help: 'run a smoke test, whose figures mean nothing', default: false }])
  }
  const types = all.map(([name, option]) => [name, { type: option.default === false ? 'boolean' : 'string' }])
  const allowPositionals = usage.includes('…')
  const { values, positionals }: { values: Record<string, unknown>; positionals: string[] } = parseArgs({
    args,
    allowPositionals,
    options: { help: { type: 'boolean' }, ...Object.fromEntries(types) },
  })
  if (values.help || (usage.endsWith('…') && positionals.length === 0)) {
    console.log([`npm run bench -- ${usage} [options]`, ...all.map(helpLine)].join('\n'))
    process.exit(0)
  }
  const flags: Record<string, unknown> = { positionals }
  for (const [name, option] of all) {
    const value = values[name] ?? (values.quick ? option.quick : undefined) ?? option.default
    flags[name] = parseValue(name, option, value)
  }
  return flags as Flags<Options> & CommonFlags
}

function parseValue(name: string, { default: usual, oneOf, listOf }: Option, value: unknown) {
  if (typeof usual === 'number') {
    if (!(Number(value) >= 0)) throw new Error(`--${name} must be a number, not "${value}"`)
    return Number(value)
  }
  const allowed = oneOf ?? listOf
  if (allowed === undefined || value === undefined) return value
  const words = listOf === undefined ? [`${value}`] : `${value}`.split(',').filter((word) => word !== '')
  if (!words.every((word) => allowed.includes(word))) throw new Error(`--${name} takes only ${allowed.join(', ')}`)
  return listOf === undefined ? value : words
}

function helpLine([name, { help, default: value, oneOf, listOf }]: [string, Option]) {
  const choices = oneOf ? `: ${oneOf.join(' or ')}` : listOf ? `: any of ${listOf.join(',')}` : ''
  return `  --${name.padEnd(15)}${help}${choices}${value ? ` (default: ${value})` : ''}`
}
