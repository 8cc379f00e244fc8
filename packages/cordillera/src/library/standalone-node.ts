import { CordilleraError, silentLogger } from '@cordillera/base'
import { defaultReplicasLimits } from '@cordillera/replicas'
import {
  ClassicLevelEngine,
  DataDirectory,
  EMBEDDED_MEMORY_MIB,
  intentBytesMax,
  planMemory,
  type RunningNode,
  type SystemClock,
  startInDirectory,
  startWithRepair,
  systemRandom,
} from '@cordillera/runtime'
import { type Backend, embedNode, keepingAlive, STANDALONE_PATIENCE } from './backend.js'
import { OwnerTransport } from './sharing/owner-transport.js'

const LOG = { segmentBytes: 16 << 20, prepareAfterMs: 250 }

export interface StandaloneOptions {
  readonly acceptsDamage?: boolean | undefined
  /** Serve the other processes that open the directory. */
  readonly isShared?: boolean
  readonly memoryMiB?: number
}

/**
 * Starts a single-node cluster that opens no ports and logs nothing. An idle node lets the
 * process exit, which is safe because all acknowledged writes are durable.
 */
export async function startStandaloneNode(path: string, options: StandaloneOptions = {}): Promise<Backend> {
  const { acceptsDamage = false } = options
  const backend = await embedNode((clock) =>
    startWithRepair({ path, acceptsDamage, log: LOG }, silentLogger, () => startOnce(path, clock, options)),
  )
  const { syncReads } = backend.node
  await keepingAlive(syncReads.awaitReplay())
  return { isStandalone: true, syncReads, ...backend }
}

async function startOnce(path: string, clock: SystemClock, options: StandaloneOptions): Promise<RunningNode> {
  const { acceptsDamage, isShared = false } = options
  const memory = planMemory(options.memoryMiB ?? EMBEDDED_MEMORY_MIB)
  const addresses = { http: '', peer: '', isShared }
  // There is no other copy, so open what is left. Reads of lost keys fail.
  const directory = await DataDirectory.take(path, addresses, (state, { mayCreate }) =>
    ClassicLevelEngine.open(state, { mayCreate, toleratesLoss: !acceptsDamage, memory: memory.engine }),
  )
  const transport = new OwnerTransport(clock, memory.clientBytes)
  let running: RunningNode | undefined
  // There is no other copy, so a write into a deleted file must not be acknowledged.
  const onLogSync = (): void => {
    if (directory.pin.isGone()) running?.node.fail(directory.pin.goneError())
  }
  try {
    running = await startInDirectory(
      directory,
      {
        peerAddress: '',
        httpAddress: '',
        founding: { kind: 'init', nodes: 1, ranges: 1, evidence: 'none', listenMs: 0, addresses: [] },
        locality: '',
        trustsClients: true,
        patience: STANDALONE_PATIENCE,
        replicas: { ...defaultReplicasLimits, stateFlushBytes: memory.flushBytes, intentBytesMax: intentBytesMax() },
        log: { ...LOG, cacheBytesMax: memory.logCacheBytes },
        state: memory.state,
      },
      { clock, random: systemRandom(), transport, logger: silentLogger, observer: { onLogSync } },
    )
    if ([...running.node.router.descriptors()].every(({ replicas }) => replicas.length <= 1)) {
      if (isShared) transport.share(path)
      return running
    }
    await running.stop()
    throw new CordilleraError('DIRECTORY_INVALID', {
      detail: `${path} belongs to a larger cluster; set the "peer" option, or use "cordillera start"`,
    })
  } catch (error) {
    await directory.close().catch(() => undefined)
    throw error
  }
}
