import { silentLogger, sleep } from '@cordillera/base'
import { type Cordillera, checkDatabaseOptions, createDatabase, type DatabaseDeps } from '@cordillera/database'
import { ClusterClient } from '@cordillera/node'
import { DEFAULT_KEYSPACE } from '@cordillera/ranges'
import { ProcessClock, type SimulatedNode, type VirtualCluster, VirtualTransport } from '@cordillera/simulator'
import { type Backend, IN_FLIGHT_LIMITS } from '../library/backend.js'
import { InFlightLimiter, type QueuedOperation } from '../library/in-flight-limiter.js'
import { checkKeyspace, openKeyspace } from '../library/open-keyspace.js'
import { RouterBackedStore } from '../library/router-backed-store.js'
import { observeWrites } from './observe-writes.js'
import type { SimulatedOptions } from './simulation.js'

type Options<K, V> = SimulatedOptions<K, V> | undefined

const OPTION_NAMES = ['keyspace']
/** Small beside the time that a node is down, without filling the run with timers. */
const NODE_POLL_MS = 50

interface ClientProcess {
  readonly address: string
  readonly clock: ProcessClock
}

/** Creates the databases of one run, on clients and on members of its cluster. */
export class SimulatedDatabases {
  readonly #cluster: VirtualCluster
  readonly #onCall: () => void
  readonly #onUnknown: (address: string, call: string) => void
  readonly #clients = new Map<object, ClientProcess>()
  /** The databases of one process share a backend. */
  readonly #members = new WeakMap<ProcessClock, Backend>()

  /** `onCall` is told of every operation of a live database, and `onUnknown` of unknown outcomes. */
  constructor(cluster: VirtualCluster, onCall: () => void, onUnknown: (address: string, call: string) => void) {
    this.#cluster = cluster
    this.#onUnknown = onUnknown
    this.#onCall = onCall
  }

  liveClients(): string[] {
    return [...this.#clients.values()].flatMap(({ address, clock }) => (clock.isAlive ? address : []))
  }

  connect<K, V>(options: Options<K, V>): Cordillera<K, V> {
    const cluster = this.#cluster
    const address = `client-${this.#clients.size + 1}`
    const clock = new ProcessClock(cluster.clock)
    const openStore: DatabaseDeps['openStore'] = async (_, closing) => {
      this.#onCall()
      const transport = new VirtualTransport({ host: cluster.network.host(address), clock })
      const addresses = cluster.machines.map((machine) => machine.address)
      const platform = { transport, clock, random: cluster.fork(), logger: silentLogger }
      const client = ClusterClient.start(addresses, platform)
      await Promise.race([client.untilTried(), closing])
      const store = new RouterBackedStore({ ...this.#backend(client, client.spans, clock), client }, () =>
        client.close(),
      )
      observeWrites(store, (call) => this.#onUnknown(address, call))
      return store
    }
    const db = newDatabase({ openStore, clock, isRemote: true }, options)
    this.#clients.set(db, { address, clock })
    return db
  }

  /** Returns the client's address, or undefined if `db` is not from {@link connect}. */
  tryKill(db: object): string | undefined {
    const client = this.#clients.get(db)
    if (client === undefined) return undefined
    const host = this.#cluster.network.host(client.address)
    client.clock.kill()
    host.killProcess()
    // A client that is still opening dials without a timer. It must never get an answer.
    host.pause()
    return client.address
  }

  open<K, V>(machine: SimulatedNode, options: Options<K, V>): Cordillera<K, V> {
    const openStore: DatabaseDeps['openStore'] = async (storeOptions) => {
      while (machine.node === undefined || !machine.process.isAlive) await sleep(this.#cluster.clock, NODE_POLL_MS)
      const { node, process } = machine
      const backend = this.#members.get(process) ?? this.#backend(node, node.operations.spans, process)
      this.#members.set(process, backend)
      const store = new RouterBackedStore(backend, backend.stop)
      observeWrites(store, (call) => this.#onUnknown(machine.address, call))
      await openKeyspace(store, storeOptions)
      return store
    }
    return newDatabase({ openStore, clock: this.#cluster.clock, location: machine.address }, options)
  }

  #backend(
    node: Backend['node'] & Pick<ClusterClient, 'failure'>,
    spans: Backend['spans'],
    clock: ProcessClock,
  ): Backend {
    const limiter = new KillableInFlightLimiter(clock, this.#onCall)
    const failure = () => (clock.isAlive ? node.failure : undefined)
    return { node, spans, clock, limiter, isSimulated: true, failure, stop: async () => {} }
  }
}

function newDatabase<K, V>(deps: Omit<DatabaseDeps, 'keyspace'>, options: Options<K, V> = {}): Cordillera<K, V> {
  const { keyspace = DEFAULT_KEYSPACE, ...rest } = checkDatabaseOptions(options, OPTION_NAMES)
  checkKeyspace(keyspace)
  return createDatabase({ ...deps, keyspace, optionNames: OPTION_NAMES }, rest)
}

/** Starts no operation once its process is dead. The application's own code cannot be stopped. */
class KillableInFlightLimiter extends InFlightLimiter {
  readonly #process: ProcessClock
  readonly #onCall: () => void

  constructor(process: ProcessClock, onCall: () => void) {
    super(IN_FLIGHT_LIMITS)
    this.#process = process
    this.#onCall = onCall
  }

  override enter(...operation: Parameters<InFlightLimiter['enter']>): QueuedOperation | undefined {
    if (!this.#process.isAlive) return undefined
    this.#onCall()
    return super.enter(...operation)
  }
}
