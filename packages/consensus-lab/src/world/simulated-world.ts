import { every, type Random, SeededRandom } from '@cordillera/base'
import { MachineClock, ProcessClock, VirtualClock } from '@cordillera/simulator'
import { type Host, type Message, type Program, TICK_MS } from './host.js'
import { SimulatedDisk } from './simulated-disk.js'

/** The one-way delay of a healthy network, and the time that a sync takes. */
export const DELAY_MS = 5
export const SYNC_MS = 2

export interface WorldOptions {
  readonly seed: number
  /** Default: 5. */
  readonly nodes?: number
  /** If false, nodes always draw 0 and tick in lockstep. Default: true. */
  readonly hasRandomness?: boolean
  readonly onEvent?: ((event: TraceEvent) => void) | undefined
}

/** A message at the time of its arrival or loss. An event without `to` is a note. */
export interface TraceEvent {
  readonly atMs?: number
  readonly from?: number | undefined
  readonly to?: number
  readonly isLost?: boolean
  readonly text: string
}

export interface Machine<P> {
  /** Can pause and drift. */
  readonly clock: MachineClock
  readonly disk: SimulatedDisk
  /** Undefined while the machine is down. */
  process: ProcessClock | undefined
  program: P | undefined
}

/** Machines that run one program, and the network between them. A seed fixes the whole run. */
export class SimulatedWorld<P extends Program> {
  /** No program uses promises, so the turns need no event loop. */
  readonly clock = new VirtualClock({
    runTurns: async (turn) => {
      while (turn());
    },
  })
  readonly random: Random
  readonly ids: readonly number[]
  syncMs = SYNC_MS
  /** Returns one delay for each copy of a message that will arrive. */
  delaysMs: () => readonly number[] = () => [DELAY_MS]
  /** Observes each message between two nodes as it is sent. */
  onSend: (from: number, message: Message) => void = () => {}
  readonly #options: WorldOptions
  readonly #boot: (host: Host) => P
  readonly #machines: Machine<P>[]
  #isCut: (from: number, to: number, message: Message) => boolean = () => false

  constructor(options: WorldOptions, boot: (host: Host) => P) {
    this.#options = options
    this.#boot = boot
    this.random = new SeededRandom(options.seed)
    this.ids = Array.from({ length: options.nodes ?? 5 }, (_, at) => at + 1)
    this.#machines = this.ids.map((id) => ({
      clock: new MachineClock(this.clock, 0),
      disk: new SimulatedDisk((delayMs, callback) => {
        const { process } = this.machine(id)
        this.clock.after(delayMs, () => process?.defer(callback))
      }),
      process: undefined,
      program: undefined,
    }))
    options.onEvent?.({ text: `-- a new run: ${this.ids.length} nodes, seed ${options.seed}` })
    for (const id of this.ids) this.#start(id)
  }

  machine(id: number): Machine<P> {
    return this.#machines[id - 1]!
  }

  /** The programs of all machines that are up. */
  get programs(): P[] {
    return this.#machines.flatMap(({ program }) => program ?? [])
  }

  /** Cuts the power. Of the unsynced records, only the first `keep` survive. */
  crash(id: number, keep = 0): void {
    const machine = this.machine(id)
    if (machine.process === undefined) return
    this.note(id, 'loses power')
    machine.process.kill()
    machine.disk.crash(keep)
    machine.process = undefined
    machine.program = undefined
  }

  /** Does nothing if the machine is up. */
  restart(id: number): void {
    if (this.machine(id).process !== undefined) return
    this.note(id, 'restarts')
    this.#start(id)
  }

  /** Drops all messages that match. It replaces the previous cut. */
  cut(isCut: (from: number, to: number, message: Message) => boolean): void {
    this.#isCut = isCut
  }

  /** Separates `side` from all other nodes. */
  split(side: readonly number[]): void {
    for (const id of side) this.note(id, `is cut off from ${this.ids.filter((one) => !side.includes(one)).join(', ')}`)
    this.cut((from, to) => side.includes(from) !== side.includes(to))
  }

  /** Ends all faults. */
  heal(): void {
    this.note(undefined, 'all faults end')
    this.cut(() => false)
    this.delaysMs = () => [DELAY_MS]
    this.syncMs = SYNC_MS
    for (const id of this.ids) {
      this.machine(id).clock.resume()
      this.machine(id).clock.drift(1)
      this.restart(id)
    }
  }

  note(from: number | undefined, text: string): void {
    this.#options.onEvent?.({ atMs: this.clock.now(), from, text })
  }

  #start(id: number): void {
    const machine = this.machine(id)
    const { disk } = machine
    const process = new ProcessClock(machine.clock)
    const random = this.#options.hasRandomness === false ? { u32: () => 0, below: () => 0 } : this.random
    const peers = this.ids.filter((other) => other !== id)
    // A crash can strike in the middle of a callback, whose remainder must then have no effect.
    const send = (to: number, message: Message): void => {
      if (process.isAlive) this.#send(id, to, message)
    }
    machine.process = process
    const program = this.#boot({
      id,
      peers,
      clock: process,
      random,
      saved: [...disk.records] as never[],
      send,
      broadcast: (message) => {
        for (const to of peers) send(to, message)
      },
      save: (record) => process.isAlive && disk.save(record, this.syncMs),
      afterSync: (callback) => process.isAlive && disk.afterSync(callback),
      note: (text) => this.note(id, text),
    })
    machine.program = program
    process.after(random.below(TICK_MS), () => every(process, TICK_MS, () => program.tick()))
  }

  #send(from: number, to: number, message: Message): void {
    const receiver = this.machine(to)
    const deliver = (): void => receiver.process?.defer(() => receiver.program?.receive(from, message))
    if (to === from) {
      deliver()
      return
    }
    const { onEvent } = this.#options
    const text = onEvent === undefined ? '' : (this.machine(from).program?.describe?.(message) ?? describe(message))
    const trace = (isLost: boolean) => onEvent?.({ atMs: this.clock.now(), from, to, isLost, text })
    const delaysMs = this.delaysMs()
    if (delaysMs.length === 0) trace(true)
    for (const delayMs of delaysMs) {
      this.clock.after(delayMs, () => {
        const isLost = this.#isCut(from, to, message) || receiver.process === undefined
        trace(isLost)
        if (!isLost) deliver()
      })
    }
    this.onSend(from, message)
  }
}

function describe({ kind, ...fields }: Message): string {
  const known = Object.entries(fields).filter(([, value]) => value !== undefined)
  return [kind, ...known.map(([name, value]) => `${name}=${JSON.stringify(value)}`)].join(' ')
}
