import { randomBytes } from 'node:crypto'
import { CordilleraError, SeededRandom, silentLogger } from '@cordillera/base'
import { CordilleraNode } from '@cordillera/node'
import type { StoredSpans } from '@cordillera/range-operations'
import { defaultReplicasLimits } from '@cordillera/replicas'
import { ClassicLevelEngine } from '../leveldb/classic-level-engine.js'
import { SystemClock } from '../platform/system-clock.js'
import { startAccepting } from '../startup/accept-damage.js'
import { DataDirectory } from '../startup/data-directory.js'
import { version } from '../version.js'
import { AloneTransport } from './alone-transport.js'
import { OperationWindow } from './operation-window.js'

/** What databases of this process stand on and share: a node, alone or a member of a cluster, or a client of one. */
export interface EmbeddedNode {
  readonly node: Pick<CordilleraNode, 'router' | 'snapshots'>
  readonly spans: StoredSpans
  readonly clock: SystemClock
  /** Whatever is asked of the node passes it. */
  readonly window: OperationWindow
  /** The reason, once the store has stopped itself. */
  readonly failure: Error | undefined
  /** Answers what is under way, flushes state and log, and gives the directory back. */
  stop(): Promise<void>
}

const SCRUB_MS = 24 * 3_600_000
const LOG = { segmentBytes: 16 << 20 }
/** Half of a server's: writes wait for the flush where no other node makes up a majority without this one. */
const STATE_FLUSH_BYTES = 16 << 20
/** The application needs memory as well. Several times what a flush writes, so that writes rarely wait. */
const MEMORY_BYTES_MAX = 80 << 20
const DRAIN_TIMEOUT_MS = 5_000
/** Below what the router takes, which also has work of its own. */
const OPERATIONS_MAX = 4_096
const OPERATION_BYTES_MAX = 48 << 20

/**
 * A node inside of an application's process: alone in its cluster, nothing listens, nothing is logged.
 *
 * It does not keep the process from ending while no operation is under way: what was acknowledged is durable. Throws
 * DIRECTORY_IN_USE, DIRECTORY_INVALID and what the node throws; the directory is free again then. */
export async function startEmbeddedNode(path: string, acceptsDamage = false): Promise<EmbeddedNode> {
  let failure: Error | undefined
  // A defect must not end the application. From now on, every operation fails because the store has
  // stopped.
  const onError = (error: unknown): void => {
    failure ??= error instanceof Error ? error : new Error(String(error))
  }
  const clock = new SystemClock({ holdsProcess: false, onError })
  const hold = new ProcessHold()
  hold.take()
  try {
    const node = await startAccepting({ path, acceptsDamage, log: LOG }, silentLogger, () =>
      startNode(path, clock, acceptsDamage),
    )
    const window = newWindow(
      () => hold.take(),
      () => hold.release(),
    )
    void node.core.failed.then((error) => {
      failure = error
    })
    return {
      ...{ node: node.core, spans: node.core.upkeep.spans, clock, window },
      get failure() {
        return failure
      },
      stop: async () => {
        hold.take()
        try {
          await node.stop()
        } finally {
          hold.release()
        }
      },
    }
  } finally {
    hold.release()
  }
}

export function newWindow(onBusy = (): void => {}, onIdle = (): void => {}): OperationWindow {
  return new OperationWindow({ operationsMax: OPERATIONS_MAX, bytesMax: OPERATION_BYTES_MAX, onBusy, onIdle })
}

async function startNode(
  path: string,
  clock: SystemClock,
  acceptsDamage: boolean,
): Promise<{ readonly core: CordilleraNode; stop(): Promise<void> }> {
  const addresses = { http: '', peer: '' }
  // There is no other copy, so the application goes on with what is left. Reads of lost keys fail.
  const directory = await DataDirectory.take(path, addresses, (state, { mayCreate }) =>
    ClassicLevelEngine.open(state, { mayCreate, toleratesLoss: !acceptsDamage }),
  )
  try {
    const core = await CordilleraNode.start(
      {
        peerAddress: '',
        httpAddress: '',
        founding: { kind: 'init', nodes: 1, ranges: 1, evidence: 'none', listenMs: 0, addresses: [] },
        locality: '',
        replicas: { ...defaultReplicasLimits, stateFlushBytes: STATE_FLUSH_BYTES },
        scrubMs: SCRUB_MS,
        log: LOG,
        state: { memoryBytesMax: MEMORY_BYTES_MAX },
        version,
      },
      {
        clock,
        random: new SeededRandom(randomBytes(6).readUIntLE(0, 6)),
        identityDisk: directory.identityDisk,
        logDisk: directory.logDisk,
        openEngine: (how) => directory.openEngine(how),
        transport: new AloneTransport(),
        logger: silentLogger,
      },
    )
    const stop = async (): Promise<void> => {
      await core.drain(DRAIN_TIMEOUT_MS)
      await core.close()
      await directory.release()
    }
    if (isAlone(core)) return { core, stop }
    await stop()
    throw new CordilleraError('DIRECTORY_INVALID', {
      detail: `${path} belongs to a node of a larger cluster, which it cannot serve alone; give its "peer" address, or start it with "cordillera start"`,
    })
  } catch (error) {
    await Promise.allSettled([directory.closeEngine(), directory.release()])
    throw error
  }
}

function isAlone(node: CordilleraNode): boolean {
  for (const { replicas } of node.router.descriptors()) if (replicas.length > 1) return false
  return true
}

/** Keeps the process from ending while it is taken. */
class ProcessHold {
  readonly #timer = setInterval(() => {}, 2 ** 30).unref()

  take(): void {
    this.#timer.ref()
  }

  release(): void {
    this.#timer.unref()
  }
}
