import { silentLogger } from '@cordillera/base'
import type { LogLevel } from '../config/log-level.js'
import { settingNames, startSettings } from '../config/setting-values.js'
import { resolveSettings } from '../config/settings.js'
import { type StartConfig, startConfigOf } from '../config/start-config.js'
import { createPinoLogger } from '../platform/pino-logger.js'
import { SystemClock } from '../platform/system-clock.js'
import { startNode } from '../startup/start.js'
import { type EmbeddedNode, newWindow } from './standalone-node.js'

/**
 * What makes the node of a location a member of a cluster: one of these is enough. They mean what the flags of `cordillera start`
 * mean, and have their defaults, except that nothing is logged without a `logLevel`. Addresses are `host:port`.
 */
export interface MemberOptions {
  /** Where other nodes, and clients, are listened to. */
  readonly peer?: string | undefined
  /** How others reach this node, if not at `peer`. */
  readonly advertise?: string | undefined
  /** Where the HTTP API listens. */
  readonly http?: string | undefined
  /** DNS names by which HTTP clients reach this node, if they have a dot. */
  readonly httpHost?: string | readonly string[] | undefined
  /** Founds a cluster when the location is empty; otherwise it does nothing. */
  readonly init?: boolean | undefined
  /** With `init`: how many nodes, and how many ranges, the cluster begins with. */
  readonly initialNodes?: number | undefined
  readonly initialRanges?: number | undefined
  /** Peer addresses of a cluster to join; later, more places to find it. */
  readonly join?: readonly string[] | undefined
  /** A file with the secret that all nodes share; needed beyond loopback. */
  readonly clusterSecretFile?: string | undefined
  /** Where this node stands, outermost first: `region=a,zone=b`. */
  readonly locality?: string | undefined
  readonly diskReserveMib?: number | undefined
  /**
   * Opens what is left of damaged data that no other node can repair. Keys may be missing or have
   * older values. The damaged database is kept beside the repaired one. This option alone does not
   * make the node a member of a cluster.
   */
  readonly acceptDamage?: boolean | undefined
  /** JSON lines on the standard output. */
  readonly logLevel?: LogLevel | undefined
}

const MEMBER_OPTIONS = Object.keys(startSettings).filter((name) => name !== 'data')

/** What of the options is about a member, and the rest; no configuration: the node is alone. Throws CONFIG_INVALID. */
export function splitMemberOptions<Options extends MemberOptions>(
  location: string,
  options: Options,
): { readonly member: StartConfig | undefined; readonly rest: Omit<Options, keyof MemberOptions> } {
  const lines: Record<string, unknown> = {}
  const rest: Record<string, unknown> = {}
  for (const [name, value] of Object.entries(options)) {
    if (!MEMBER_OPTIONS.includes(name)) rest[name] = value
    else if (value !== undefined) lines[name] = value
  }
  const sources = { flags: {}, environment: {}, file: { logLevel: 'silent', ...lines, data: location } }
  const member = Object.keys(lines).every((name) => name === 'acceptDamage')
    ? undefined
    : startConfigOf(resolveSettings(startSettings, { ...sources, fileName: 'the options' }, settingNames))
  return { member, rest: rest as Omit<Options, keyof MemberOptions> }
}

/** Resolves once the node takes part: after founding, which waits for the other nodes. Rejects as `startNode` does. */
export async function startMemberNode(config: StartConfig): Promise<EmbeddedNode> {
  const logger = config.logLevel === 'silent' ? silentLogger : createPinoLogger(config.logLevel)
  const { node, failed, stop } = await startNode(config, logger)
  let failure: Error | undefined
  void failed.then((error) => {
    failure = error
  })
  return {
    ...{ node, spans: node.upkeep.spans, clock: new SystemClock(), window: newWindow(), stop },
    get failure() {
      return failure
    },
  }
}
