import { CordilleraError } from '@cordillera/base'

/**
 * A setting comes from a flag, else from `CORDILLERA_<FLAG>`, else from the JSON configuration file,
 * else it has its default.
 *
 * A misspelt flag, variable or line is refused with a hint. If it were ignored, the node would run with
 * a default that nobody asked for.
 */
export interface Setting<T> {
  /** What the flag takes, for the help; undefined for a flag that is on or off. */
  readonly argument?: string
  readonly description: string
  /** Throws a plain Error that says what is expected. Toggles arrive as "true" and "false". */
  parse(text: string): T
  readonly default?: T
}

export type SettingTable = Readonly<Record<string, Setting<unknown>>>

export type SettingValues<Table extends SettingTable> = {
  readonly [Name in keyof Table]: Table[Name] extends Setting<infer T>
    ? Table[Name] extends { default: unknown }
      ? T
      : T | undefined
    : never
}

export interface SettingSources {
  /** As the command line gave them, by setting; absent when not given. */
  readonly flags: Readonly<Record<string, string | boolean | undefined>>
  readonly environment: Readonly<Record<string, string | undefined>>
  /** The parsed configuration file; empty without one. */
  readonly file: Readonly<Record<string, unknown>>
  /** The name of the source of `file` in error messages; by default the configuration file. */
  readonly fileName?: string
}

/** Reads the settings of `table`; `known` names everything that any command of this program understands. */
export function resolveSettings<Table extends SettingTable>(
  table: Table,
  sources: SettingSources,
  known: Iterable<string>,
): SettingValues<Table> {
  const names = [...known, CONFIG_SETTING]
  refuseUnknownVariables(sources.environment, names)
  refuseUnknownLines(sources, names)
  const values: Record<string, unknown> = {}
  for (const [name, setting] of Object.entries(table)) {
    const given = findValue(name, sources)
    values[name] = given === undefined ? setting.default : parseValue(setting, given)
  }
  return values as SettingValues<Table>
}

/** The path of the configuration file, which only a flag or a variable can name. */
export const CONFIG_SETTING = 'config'

/** `initialNodes` is `--initial-nodes`. */
export function flagOf(name: string): string {
  return `--${name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`
}

/** `initialNodes` is `CORDILLERA_INITIAL_NODES`. */
export function variableOf(name: string): string {
  return VARIABLE_PREFIX + name.replace(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase()
}

/** The known word with the smallest edit distance, if it is close enough. */
export function nearest(word: string, known: Iterable<string>): string | undefined {
  let best: string | undefined
  let bestDistance = Math.max(2, Math.floor(word.length / 3)) + 1
  for (const candidate of known) {
    const distance = editDistance(word.toLowerCase(), candidate.toLowerCase())
    if (distance < bestDistance) {
      best = candidate
      bestDistance = distance
    }
  }
  return best
}

const VARIABLE_PREFIX = 'CORDILLERA_'
const FILE_NAME = 'the configuration file'

/** Variables that Kubernetes sets in every pod if a service is called "cordillera". */
const SERVICE_LINK =
  /^CORDILLERA_(?:[A-Z0-9_]*SERVICE_(?:HOST|PORT)(?:_[A-Z0-9_]+)?|[A-Z0-9_]*PORT(?:_\d+_(?:TCP|UDP)(?:_\w+)?)?)$/

interface GivenValue {
  readonly text: string
  /** Where the value was found, for error messages. */
  readonly place: string
}

function findValue(
  name: string,
  { flags, environment, file, fileName = FILE_NAME }: SettingSources,
): GivenValue | undefined {
  const flag = flags[name]
  if (flag !== undefined) return { text: String(flag), place: flagOf(name) }
  const variable = environment[variableOf(name)]
  if (variable !== undefined) return { text: variable, place: variableOf(name) }
  const line = Object.hasOwn(file, name) ? file[name] : undefined
  return line === undefined ? undefined : { text: lineText(name, line, fileName), place: `"${name}" in ${fileName}` }
}

function lineText(name: string, line: unknown, fileName: string): string {
  if (typeof line === 'string' || typeof line === 'number' || typeof line === 'boolean') return String(line)
  if (Array.isArray(line) && line.every((item) => typeof item === 'string')) return line.join(',')
  throw invalid(`"${name}" in ${fileName} must be a string, a number, true, false or a list of strings`)
}

function parseValue(setting: Setting<unknown>, { text, place }: GivenValue): unknown {
  try {
    return setting.parse(text)
  } catch (cause) {
    throw invalid(`${place} must be ${cause instanceof Error ? cause.message : cause}, not "${text}"`, cause)
  }
}

function refuseUnknownVariables(environment: Readonly<Record<string, string | undefined>>, names: string[]): void {
  const variables = names.map(variableOf)
  for (const variable of Object.keys(environment)) {
    if (!variable.startsWith(VARIABLE_PREFIX) || variables.includes(variable) || SERVICE_LINK.test(variable)) continue
    throw invalid(`unknown environment variable ${variable}${hint(nearest(variable, variables))}`)
  }
}

function refuseUnknownLines({ file, fileName = FILE_NAME }: SettingSources, names: string[]): void {
  const lines = names.filter((name) => name !== CONFIG_SETTING)
  for (const line of Object.keys(file)) {
    if (lines.includes(line)) continue
    throw invalid(`unknown setting "${line}" in ${fileName}${hint(nearest(line, lines))}`)
  }
}

function hint(suggestion: string | undefined): string {
  return suggestion === undefined ? '; see --help' : `; did you mean ${suggestion}?`
}

function invalid(detail: string, cause?: unknown): CordilleraError {
  return new CordilleraError('CONFIG_INVALID', { detail, cause })
}

/** Levenshtein, one row at a time. */
function editDistance(a: string, b: string): number {
  let row = Array.from({ length: b.length + 1 }, (_, i) => i)
  for (let i = 1; i <= a.length; i++) {
    const next = [i]
    for (let j = 1; j <= b.length; j++) {
      const change = row[j - 1]! + (a[i - 1] === b[j - 1] ? 0 : 1)
      next.push(Math.min(change, row[j]! + 1, next[j - 1]! + 1))
    }
    row = next
  }
  return row[b.length]!
}
