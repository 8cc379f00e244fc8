import type { Logger } from '@cordillera/base'
import {
  createPinoLogger,
  type LogLevel,
  loadStartNode,
  resolveSettings,
  type StartConfig,
  settingNames,
  startConfigOf,
  startSettings,
} from '@cordillera/runtime'
import { type Backend, embedNode } from './backend.js'
import type { MemoryOptions } from './memory-options.js'
import { MEMBER_OPTIONS, throwWithOptionNames } from './option-names.js'
import { waitLogger } from './wait-warnings.js'

/**
 * `acceptDamage`, `compression`, `diskReserveMiB`, `logLevel`, `verifyTables` and the options for
 * memory also apply to a standalone node. Any other one makes the node listen as a member of a
 * cluster. The options match the flags of `cordillera start`. Addresses are `host:port`. Switches
 * default to false, except `compression`.
 */
export interface MemberOptions extends MemoryOptions {
  /** Address to listen on for other nodes and clients. Defaults to `127.0.0.1:7100`. */
  readonly peer?: string | undefined
  /** Address that other nodes connect to. Defaults to `peer`. */
  readonly advertise?: string | undefined
  /** Address of the HTTP API. Defaults to `127.0.0.1:7070`. */
  readonly http?: string | undefined
  /** DNS names that HTTP clients may use. IP addresses and names without a dot always work. */
  readonly httpHost?: string | readonly string[] | undefined
  /** Also serve the experimental etcd v3 API, at this address. Off by default. */
  readonly etcd?: string | undefined
  /** Create a new cluster. Ignored if the directory already has data. */
  readonly init?: boolean | undefined
  /** With `init`: the number of nodes to wait for, up to 100. Defaults to 1. */
  readonly initialNodes?: number | undefined
  /** Number of ranges in a new cluster, up to 10,000. Defaults to 1. Ranges split as needed. */
  readonly initialRanges?: number | undefined
  /** Peer addresses of the cluster to join. To create one, give every node the list of all nodes. */
  readonly join?: readonly string[] | undefined
  /** The directory `node` from `cordillera cert create`. Required beyond loopback. */
  readonly tlsDir?: string | undefined
  /** With `tlsDir`: log the key of every write that arrives over the network. Needs `logLevel`. */
  readonly auditWrites?: boolean | undefined
  /** Without TLS, serve other Unix users and listen beyond loopback. Anybody may then do anything. */
  readonly insecure?: boolean | undefined
  /** Failure domains of this node, outermost first: `region=a,zone=b`. None by default. */
  readonly locality?: string | undefined
  /** Relative share of data and load, from 0.01 to 100. Defaults to the last one set, or 1. */
  readonly weight?: number | undefined
  /** Refuse puts when less than this is free. Defaults to 1/16 of the disk, and at most 256. */
  readonly diskReserveMiB?: number | undefined
  /** Compress newly written tables with Snappy. Both kinds can always be read. Defaults to true. */
  readonly compression?: boolean | undefined
  /** Verify all tables before opening. The directory must not be open yet. Defaults to false. */
  readonly verifyTables?: boolean | undefined
  /**
   * Open what is left of damaged data that no other node can repair. Keys may be missing or have
   * older values. The damaged database is kept beside the repaired one.
   */
  readonly acceptDamage?: boolean | undefined
  /** On closing, keep serving HTTP for this long after `/readyz` fails. Defaults to 0. */
  readonly drainWaitMs?: number | undefined
  /** Log JSON lines to standard output. Defaults to `'silent'`. */
  readonly logLevel?: LogLevel | undefined
}

const STANDALONE_OPTIONS = ['acceptDamage', 'compression', 'diskReserveMiB', 'logLevel', 'memoryMiB', 'verifyTables']

/** Separates node options from database options. A standalone node uses only a part of `config`. */
export function splitMemberOptions<Options extends MemberOptions>(
  location: string,
  options: Options,
): { readonly config: StartConfig; readonly isMember: boolean; readonly rest: Omit<Options, keyof MemberOptions> } {
  const settings: Record<string, unknown> = {}
  const rest: Record<string, unknown> = {}
  for (const [name, value] of Object.entries(options)) {
    if (!MEMBER_OPTIONS.includes(name)) rest[name] = value
    else if (value !== undefined) settings[name] = value
  }
  const config = configOf({ logLevel: 'silent', ...settings, data: location })
  const isMember = Object.keys(settings).some((name) => !STANDALONE_OPTIONS.includes(name))
  return { config, isMember, rest: rest as Omit<Options, keyof MemberOptions> }
}

function configOf(settings: Record<string, unknown>): StartConfig {
  const sources = { flags: {}, environment: {}, file: settings, fileName: 'the options' }
  try {
    return startConfigOf(resolveSettings(startSettings, sources, settingNames))
  } catch (error) {
    throwWithOptionNames(error)
  }
}

/** A silent node does not load pino. */
export async function loggerOf(level: LogLevel): Promise<Logger> {
  return level === 'silent' ? waitLogger : createPinoLogger(level)
}

/** In a new cluster, resolves only after the other initial nodes have joined. */
export async function startMemberNode(config: StartConfig): Promise<Backend> {
  const startNode = await loadStartNode()
  const backend = await embedNode(async (clock) =>
    startNode({ ...config, isEmbedded: true }, await loggerOf(config.logLevel), clock),
  )
  return { requests: backend.node.health.requests, ...backend }
}
