import type { LogFields } from '@cordillera/base'
import { type BootstrapConfig, isGreeting, NodeHealth } from '@cordillera/node'
import { defaultMultiRaftLimits } from '@cordillera/replicas'
import { loadWebSocketTransport } from '@cordillera/rpc'
import {
  ClassicLevelEngine,
  DataDirectory,
  EMBEDDED_MEMORY_MIB,
  planMemory,
  type RunningNode,
  SystemClock,
  startInDirectory,
  systemRandom,
} from '@cordillera/runtime'

const LOG = { segmentBytes: 1 << 20, smallSegmentBytes: 256 << 10 }
/** `replicas-diverged` does not count, because a healthy node may log it about a peer. */
const DAMAGE_EVENT = /^(?:replica-(?:damaged|failed|quarantined)|tables-repaired|(?:log|state)-damaged)$/

/**
 * A node of a cluster inside this process, with a real disk and real sockets. It has no HTTP server
 * and a small log, because those would take most of the time of a flip.
 */
export class InProcessNode {
  readonly directory: string
  /** Why the node has stopped. It starts again each time, as under a supervisor. */
  failures: Error[] = []
  damageEvents: { event: string }[] = []
  clock: SystemClock = new SystemClock({ onError: (error) => this.node.fail(error) })
  readonly address
  readonly peer
  #running: RunningNode | undefined
  #restarting: Promise<void> | undefined

  constructor(directory: string, port: number) {
    this.directory = directory
    this.address = { host: '127.0.0.1', port }
    this.peer = `127.0.0.1:${port}`
  }

  get node() {
    return this.#running!.node
  }

  get nodeId() {
    return this.node.identity.nodeId
  }

  async start(bootstrap: BootstrapConfig) {
    const { clock, peer } = this
    const note = (event: string, fields?: LogFields) =>
      void (DAMAGE_EVENT.test(event) && this.damageEvents.push({ event, ...fields }))
    const logger = { debug() {}, info() {}, warn: note, error: note }
    const random = systemRandom()
    const memory = planMemory({ memoryMiB: EMBEDDED_MEMORY_MIB })
    const WebSocketTransport = await loadWebSocketTransport()
    const sockets = { listen: this.address, advertise: peer, isAllowedForClients: isGreeting }
    const transport = new WebSocketTransport({ ...sockets, clock, random, logger })
    const directory = await DataDirectory.take(this.directory, { http: '', peer }, (state, { mayCreate }) =>
      ClassicLevelEngine.open(state, { mayCreate, memory: memory.engine, logger }),
    )
    const replicas = { ...defaultMultiRaftLimits, ...memory.replicas }
    const config = {
      peerAddress: peer,
      httpAddress: '',
      bootstrap,
      locality: '',
      replicas,
      log: LOG,
      state: memory.state,
    }
    this.#running = await startInDirectory(directory, config, { clock, random, transport, logger }, NodeHealth)
    void this.node.failed.then((error) => {
      this.failures.push(error)
      this.#restarting = this.#running!.stop().then(() => this.start(bootstrap))
    })
  }

  /** Skips the drain, because the other nodes stop too. Only the first call has an effect. */
  async stop() {
    await this.#restarting
    const running = this.#running
    this.#running = undefined
    await running?.node.close().finally(() => running.stop())
  }
}
