import { nearest, type Parse, readField } from '@cordillera/base'
import { invalidConfig } from '../errors.js'
import { isPathArgument, refuseStrayCharacters } from './stray-characters.js'

/**
 * In order of precedence, a setting comes from a flag, `CORDILLERA_<FLAG>`, the configuration file
 * or its default. Unknown names are rejected, so a typo cannot silently select a default.
 */
export interface Setting<T> {
  /** Placeholder in the help text. Undefined for a boolean flag. */
  readonly argument?: string
  readonly description: string
  readonly parse: Parse<T>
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
  readonly flags: Readonly<Record<string, string | boolean | undefined>>
  readonly environment: Readonly<Record<string, string | undefined>>
  readonly file: Readonly<Record<string, unknown>>
  /** The name of `file` in error messages. */
  readonly fileName?: string
}

/** `known` lists the settings of all commands, which may share an environment or a file. */
export function resolveSettings<Table extends SettingTable>(
  table: Table,
  sources: SettingSources,
  known: Iterable<string>,
): SettingValues<Table> {
  const names = [...known, CONFIG_SETTING]
  refuseUnknownVariables(sources.environment, names)
  refuseUnknownKeys(sources, names)
  const values: Record<string, unknown> = {}
  for (const [name, setting] of Object.entries(table)) {
    const given = findValue(name, setting, sources)
    values[name] = given === undefined ? setting.default : parseValue(given.place, given.text, setting.parse)
  }
  return values as SettingValues<Table>
}

/** The path of the configuration file, which only a flag or a variable can name. */
export const CONFIG_SETTING = 'config'

/** `initialNodes` is `--initial-nodes`. */
export function flagOf(name: string): string {
  return `--${camelCase(name).replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`
}

/** `initialNodes` is `CORDILLERA_INITIAL_NODES`. */
export function variableOf(name: string): string {
  return flagOf(name).replace('--', VARIABLE_PREFIX).replaceAll('-', '_').toUpperCase()
}

/** The variable of a setting. White space around a path is refused, and around the rest dropped. */
export function readVariable(
  environment: SettingSources['environment'],
  name: string,
  argument?: string,
): string | undefined {
  const text = environment[variableOf(name)]
  if (text !== undefined && isPathArgument(argument)) refuseStrayCharacters(variableOf(name), text, argument)
  return text?.trim()
}

/** A unit is one word: `memoryMiB` is `--memory-mib`. */
function camelCase(name: string): string {
  return name.replace('MiB', 'Mib')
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
  { argument }: Setting<unknown>,
  { flags, environment, file, fileName = FILE_NAME }: SettingSources,
): GivenValue | undefined {
  const flag = flags[camelCase(name)]
  if (flag !== undefined) return { text: String(flag), place: flagOf(name) }
  const variable = readVariable(environment, name, argument)
  if (variable !== undefined) return { text: variable, place: variableOf(name) }
  const entry = Object.hasOwn(file, name) ? file[name] : undefined
  return entry === undefined
    ? undefined
    : { text: jsonValueText(name, entry, fileName), place: `"${name}" in ${fileName}` }
}

function jsonValueText(name: string, entry: unknown, fileName: string): string {
  if (typeof entry === 'string' || typeof entry === 'number' || typeof entry === 'boolean') return String(entry)
  if (Array.isArray(entry) && entry.every((item) => typeof item === 'string')) return entry.join(',')
  throw invalidConfig(`"${name}" in ${fileName} must be a string, a number, true, false or a list of strings`)
}

/** Throws CONFIG_INVALID with a message that begins with `place`, such as the name of a flag. */
export function parseValue<T>(place: string, text: string, parse: Parse<T>): T {
  const field = readField(place, text, parse)
  if (field.problem !== undefined) throw invalidConfig(field.problem)
  return field.value
}

function refuseUnknownVariables(environment: Readonly<Record<string, string | undefined>>, names: string[]): void {
  const variables = names.map(variableOf)
  for (const variable of Object.keys(environment)) {
    if (!variable.startsWith(VARIABLE_PREFIX) || variables.includes(variable) || SERVICE_LINK.test(variable)) continue
    throw invalidConfig(`unknown environment variable ${variable}${hint(nearest(variable, variables))}`)
  }
}

function refuseUnknownKeys({ file, fileName = FILE_NAME }: SettingSources, names: string[]): void {
  const keys = names.filter((name) => name !== CONFIG_SETTING)
  for (const entry of Object.keys(file)) {
    if (keys.includes(entry)) continue
    throw invalidConfig(`unknown setting "${entry}" in ${fileName}${hint(nearest(entry, keys))}`)
  }
}

function hint(suggestion: string | undefined): string {
  return suggestion === undefined ? '; see --help' : `; did you mean ${suggestion}?`
}
