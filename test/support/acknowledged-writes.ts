import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { isDeepStrictEqual } from 'node:util'
import { expect } from 'vitest'
import { eventually } from './eventually.ts'
import type { Build } from './last-release.ts'
import { prefixInRange } from './range-keys.ts'
import type { Command, Entry, Report, WriterOptions } from './reporting-writer.ts'
import { afterTest } from './scratch.ts'

const COUNTERS: [string, string] = ['added', 'committed']
const ROUNDS_PER_STEP = 4

/** A process that runs `reporting-writer.ts`. */
export class Writer {
  readonly name: string
  readonly #child: ChildProcess
  readonly written: Entry[] = []
  rounds = 0
  #read: Extract<Report, { type: 'read' }> | undefined

  constructor(name: string, options: WriterOptions) {
    this.name = name
    this.#child = fork(new URL('reporting-writer.ts', import.meta.url), [JSON.stringify(options)], { execArgv: [] })
    afterTest(() => this.kill())
    this.#child.on('message', (report: Report) => {
      if (report.type === 'read') this.#read = report
      else {
        this.rounds++
        this.written.push(...report.written)
      }
    })
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null
  }

  /** Waits for a few more rounds. */
  async goOn(): Promise<void> {
    const wanted = this.rounds + ROUNDS_PER_STEP
    await this.#until('more rounds', () => this.rounds >= wanted)
  }

  /** Ends the current round, and reads everything. No round starts until {@link resume}. */
  async read() {
    this.#read = undefined
    this.#send('read')
    await this.#until('the entries', () => this.#read !== undefined)
    return this.#read!
  }

  resume(): void {
    this.#send('write')
  }

  async close(): Promise<void> {
    this.#send('close')
    expect(await once(this.#child, 'exit')).toEqual([0, null])
  }

  async kill(): Promise<void> {
    if (this.#child.kill('SIGKILL')) await once(this.#child, 'exit')
  }

  #send(command: Command): void {
    expect(this.isRunning, `${this.name} runs`).toBe(true)
    this.#child.send(command)
  }

  async #until(what: string, isDone: () => boolean): Promise<void> {
    await eventually(`${what} of ${this.name}`, () => isDone() || !this.isRunning, 60_000)
    expect(this.isRunning, `${this.name} runs`).toBe(true)
  }
}

/** Runs writers of any build on one database, and knows exactly what it must hold. */
export class AcknowledgedWrites {
  readonly location: WriterOptions['location']
  readonly #all: Writer[] = []
  readonly #running = new Set<Writer>()

  constructor(location: WriterOptions['location']) {
    this.location = location
  }

  /** Resolves once the new writer has written. */
  async start({ library, version }: Build): Promise<Writer> {
    const id = this.#all.length + 1
    const prefixes = [1, 5, 9, 13].map((range) => `${prefixInRange(range)}/${id}`)
    const options = { library, location: this.location, prefixes, counters: COUNTERS }
    const writer = new Writer(`writer ${id} (${version})`, options)
    this.#all.push(writer)
    this.#running.add(writer)
    await writer.goOn()
    return writer
  }

  /** A kill falls between two rounds of that writer, so that none of its writes is in doubt. */
  async end(writer: Writer, how: 'close' | 'kill'): Promise<void> {
    await writer.read()
    this.#running.delete(writer)
    await writer[how]()
  }

  async goOn(): Promise<void> {
    await Promise.all([...this.#running].map((writer) => writer.goOn()))
  }

  /**
   * Checks that the scan and the watch of every writer show all acknowledged writes, and nothing
   * else. The writers pause meanwhile, and `alsoCheck` gets the expected value of each key.
   */
  async compare(alsoCheck?: (values: Record<string, string>) => Promise<void>): Promise<void> {
    await Promise.all([...this.#running].map((writer) => writer.read()))
    const written = this.#all.flatMap((writer) => writer.written)
    const rounds = this.#all.reduce((sum, writer) => sum + writer.rounds, 0)
    const values = valuesOf(written)
    for (const key of COUNTERS) values[key] = `${rounds}`
    for (const writer of this.#running) {
      const { scanned } = await writer.read()
      expect(valuesOf(scanned), `the scan of ${writer.name}`).toEqual(values)
      const others = scanned.filter(({ key }) => !COUNTERS.includes(key))
      expect(versionsOf(others), `the versions and expiries of ${writer.name}`).toEqual(versionsOf(written))
      await eventually(`the watch of ${writer.name} has every write`, async () =>
        isDeepStrictEqual((await writer.read()).watched, values),
      )
    }
    await alsoCheck?.(values)
    for (const writer of this.#running) writer.resume()
  }
}

export function valuesOf(entries: readonly Pick<Entry, 'key' | 'value'>[]): Record<string, string> {
  return Object.fromEntries(entries.map(({ key, value }) => [key, value]))
}

function versionsOf(entries: readonly Entry[]): string[] {
  return entries.map(({ key, version, expiresAt }) => `${key} ${version} ${expiresAt}`).sort()
}
