import { invalidConfig } from '@cordillera/runtime'
import type { Command } from 'commander'
import type { ApiClient, ApiRequest } from './api-client.js'

export interface CommandIo {
  readonly environment: Readonly<Record<string, string | undefined>>
  readonly stdin: AsyncIterable<Uint8Array>
  /** Whether standard input is interactive. */
  readonly isTerminal: boolean
  out(content: string | Uint8Array): void
  /** Resolves when standard output has room again. */
  drained(): Promise<void>
  /** For an endless command that only prints. Others go on, and their output is dropped. */
  exitWhenOutputCloses?(): void
  err(text: string): void
}

export interface CommandContext {
  readonly client: ApiClient
  readonly output: 'table' | 'json'
  readonly io: CommandIo
  /** Positional arguments, with variadic ones flattened. */
  readonly args: readonly (string | undefined)[]
  readonly flags: CommandFlags
}

export type CommandFlags = Readonly<Record<string, string | boolean | undefined>>

export type ClusterAction = (context: CommandContext) => Promise<void>

/** Makes `run` the action of a command that talks to a node. */
export type OnCluster = (command: Command, run: ClusterAction) => void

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
  { client, output, io }: CommandContext,
  target: string,
  format: (value: T) => string | Promise<string>,
  request?: ApiRequest,
): Promise<void> {
  const { value, text } = await client.json<T>(target, request)
  io.out(output === 'json' ? `${text}\n` : await format(value))
}

export function parseId(name: string, text: string | boolean | undefined): number {
  const id = typeof text === 'string' && /^[1-9]\d{0,15}$/.test(text) ? Number(text) : Number.NaN
  if (Number.isSafeInteger(id)) return id
  throw invalidConfig(`${name} must be a whole number of at least 1, not "${text}"`)
}
