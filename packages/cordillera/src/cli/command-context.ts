import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { Readable } from 'node:stream'
import { invalidConfig, parseValue, startSettings } from '@cordillera/runtime'
import type { Command } from 'commander'
import type { ApiClient, ApiRequest } from './http/api-client.js'

export interface CommandIo {
  readonly environment: Readonly<Record<string, string | undefined>>
  readonly stdin: AsyncIterable<Uint8Array>
  /** Whether standard input is interactive. */
  readonly isTerminal: boolean
  /** Whether standard output is a terminal. */
  readonly isOutTerminal?: boolean
  /** Takes text, or the bytes of a stored value. `escapingIo` makes both safe for a terminal. */
  out(content: string | Uint8Array): void
  /** Call this before fetching a secret to print. Throws if the output file cannot be private. */
  makeOutPrivate?(): void
  /** Resolves when standard output has room again. */
  drained(): Promise<void>
  /** For a command that only prints. Others go on, and their output is dropped. */
  exitWhenOutputCloses?(): void
  err(text: string): void
  /** The width of standard error, if that is a terminal. */
  errColumns?(): number | undefined
  /** Erases the current line of that terminal. */
  clearErrLine?(): void
}

export interface Output {
  readonly io: CommandIo
  readonly isJson: boolean
  /** Prints one result to standard output, in the form that the user has chosen. */
  print(json: unknown, text: string): void
}

export function outputOf(io: CommandIo, isJson: boolean): Output {
  return { io, isJson, print: (json, text) => io.out(isJson ? `${JSON.stringify(json)}\n` : text) }
}

export interface CommandContext extends Output {
  readonly client: ApiClient
  /** Positional arguments, with variadic ones flattened. */
  readonly args: readonly (string | undefined)[]
  readonly flags: CommandFlags
}

export type CommandFlags = Readonly<Record<string, string | boolean | undefined>>

export type ClusterAction = (context: CommandContext) => Promise<void>

/** Adds a command that talks to a node, and returns it for its own options. */
export type AddCommand = (syntax: string, description: string, run: ClusterAction) => Command

/** Ends a command that has printed its result with a status other than 0. */
export class ExitStatus extends Error {
  readonly status: number

  constructor(status: number) {
    super(`exit status ${status}`)
    this.status = status
  }
}

/** Fetches `target`, and prints it with `format`, or unchanged with `--output json`. */
export async function show<T>(
  { client, isJson, print }: CommandContext,
  target: string,
  format: (value: T) => string | Promise<string>,
  request?: ApiRequest,
): Promise<void> {
  const value = await client.json<T>(target, request)
  print(value, isJson ? '' : await format(value))
}

export function parseId(name: string, text: string | boolean | undefined): number {
  const id = typeof text === 'string' && /^[1-9]\d{0,15}$/.test(text) ? Number(text) : Number.NaN
  if (Number.isSafeInteger(id)) return id
  throw invalidConfig(`${name} must be a whole number of at least 1, not "${text}"`)
}

export function parseWeight(name: string, text: string | boolean | undefined): number {
  return parseValue(name, String(text), startSettings.weight.parse)
}

/** Prints the question, and reads one line. Standard input is closed afterwards. */
export async function prompt(io: CommandIo, question: string, signal?: AbortSignal): Promise<string | undefined> {
  io.err(question)
  // Closing standard input below fails the read that is waiting for more.
  const input = Readable.from(io.stdin).on('error', () => {})
  const lines = createInterface({ input, signal })
  const [answer] = await Promise.race([once(lines, 'line'), once(lines, 'close')])
  lines.close()
  // An open terminal would keep the process alive.
  ;(io.stdin as Partial<Readable>).destroy?.()
  return answer?.trim()
}
