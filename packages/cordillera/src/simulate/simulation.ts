import type { Cordillera, DatabaseOptions } from '@cordillera/database'

/** A test. It runs once for each seed, and fails by throwing. */
export type Scenario = (sim: Simulation) => Promise<void>

/**
 * - `network`: partitions, slow links and reset connections, also between clients and nodes.
 * - `crash`: nodes are killed, stopped or paused, and their clocks drift and jump.
 * - `disk`: machines lose power, and their disks stall, slow down or fill up.
 * - `loss`: one machine loses its disks. It needs at least three nodes.
 * - `ranges`: ranges split, merge, move and change their leaders.
 */
export type FaultGroup = 'network' | 'crash' | 'disk' | 'loss' | 'ranges'

export interface SimulateOptions {
  /** One seed (`'17'`), or a range. Defaults to `'1..10'`. `CORDILLERA_SEEDS` overrides it. */
  readonly seeds?: string | undefined
  /** From 1 to 15. Defaults to 3. */
  readonly nodes?: number | undefined
  /** The number of ranges at the start, from 1 to 256. Defaults to 4. */
  readonly ranges?: number | undefined
  /**
   * The faults that strike at random. Defaults to all of them, but without `loss` below three
   * nodes. `[]` gives a calm cluster.
   */
  readonly faults?: readonly FaultGroup[] | undefined
  /** A seed fails after this many virtual milliseconds. Defaults to 600,000. */
  readonly timeoutMs?: number | undefined
}

export interface SimulatedOptions<K, V>
  extends Omit<DatabaseOptions<K, V>, 'cacheSize' | 'writeBufferSize' | 'compression'> {
  /** Defaults to `'default'`. */
  readonly keyspace?: string
}

/** A new cluster that is ready for requests. It ends with the scenario, so close nothing. */
export interface Simulation {
  /** The seed of this run. `CORDILLERA_SEEDS` replays it. */
  readonly seed: number
  readonly nodes: readonly SimulatedMachine[]
  /** Returns the database that `connect()` would. Each one is a process of its own. */
  connect<K = string, V = string>(options?: SimulatedOptions<K, V>): Cordillera<K, V>
  /**
   * Kills the process of a database from {@link connect}. Its pending calls never settle, and
   * nothing that it calls later reaches the cluster. A write that it has sent may still take
   * effect. Throws `BAD_REQUEST` for any other database.
   */
  // biome-ignore lint/suspicious/noExplicitAny: accepts a database with any encodings.
  kill(client: Cordillera<any, any>): void
  /**
   * Ends all faults for the rest of the run, and starts every node. Resolves when every range has a
   * leader. Fails with `UNAVAILABLE` if that takes two virtual minutes.
   */
  heal(): Promise<void>
  /**
   * Runs real I/O, with real timers and randomness. Virtual time stands still until it settles, so
   * `work` must not use a simulated database.
   */
  outside<T>(work: () => Promise<T>): Promise<T>
}

/** The machine of one node. Its faults last until you undo them, or call {@link Simulation.heal}. */
export interface SimulatedMachine {
  /**
   * Returns the database that `open()` would in this member's process. It opens once the node is
   * up, and dies with that process, as after {@link Simulation.kill}.
   */
  open: Simulation['connect']
  /** Kills the process. Unsynced writes survive, and connections are reset. */
  kill(): void
  /** Stops the machine. Some unsynced writes are lost, and connections go silent. */
  losePower(): void
  /** Kills the process and empties the disks. After {@link start}, it joins as a new node. */
  loseDisks(): void
  /** Starts the process, unless it is running. */
  start(): void
  /** Freezes the machine. Its messages and timers wait for {@link resume}. */
  pause(): void
  /** Undoes {@link pause}. */
  resume(): void
  /** Every sync takes this many milliseconds longer. 0 undoes it. */
  slowDisk(extraMs: number): void
  /**
   * Blocks the links to these machines in both directions. Clients still reach all of them. Throws
   * `BAD_REQUEST` unless it gets at least one of `sim.nodes`.
   */
  cutFrom(...others: SimulatedMachine[]): void
}
