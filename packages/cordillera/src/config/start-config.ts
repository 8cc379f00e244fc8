import { resolve } from 'node:path'
import { CordilleraError } from '@cordillera/base'
import type { FoundingConfig } from '@cordillera/node'
import { type Address, formatAddress, isLoopback } from './address.js'
import type { LogLevel } from './log-level.js'
import type { startSettings } from './setting-values.js'
import type { SettingValues } from './settings.js'

/** What `start` does, complete and without contradictions. */
export interface StartConfig {
  /** Absolute. */
  readonly dataPath: string
  readonly http: Address
  /** Host names that HTTP requests may use, besides IP addresses and names without a dot. */
  readonly httpHostNames: readonly string[]
  readonly peer: Address
  /** Where other nodes reach this one. */
  readonly advertise: Address
  /** Absolute; read when the node starts. */
  readonly clusterSecretPath: string | undefined
  readonly founding: FoundingConfig
  readonly locality: string
  /** Room that the node keeps on its disk. */
  readonly diskReserveBytes: number
  /** Open what is left of a damaged state database that no other node can repair. */
  readonly acceptsDamage: boolean
  readonly logLevel: LogLevel
}

const INITIAL_NODES = 1
const INITIAL_RANGES = 16
/**
 * Twice as long as members take to ask for a missing node. On loopback there is no need to wait,
 * because other machines cannot have been members.
 */
const LISTEN_MS = 4_000

/** Throws CONFIG_INVALID, with what to do, for settings that do not go together. */
export function startConfigOf(settings: SettingValues<typeof startSettings>): StartConfig {
  const {
    data,
    http,
    peer,
    clusterSecretFile,
    locality,
    diskReserveMib,
    acceptDamage: acceptsDamage,
    logLevel,
  } = settings
  if (data === undefined) throw invalid('--data is missing; name a directory for the data')
  const advertise = settings.advertise ?? peer
  if (isUnspecified(advertise.host)) {
    throw invalid(
      `${advertise.host} means all addresses of this machine; name the one that other nodes use with --advertise`,
    )
  }
  for (const { host } of [peer, advertise]) {
    if (isLoopback(host) || clusterSecretFile !== undefined) continue
    throw invalid(
      `the peer address ${host} is beyond loopback; name a file with a secret that all nodes share with --cluster-secret-file`,
    )
  }
  const clusterSecretPath = clusterSecretFile === undefined ? undefined : resolve(clusterSecretFile)
  const founding = foundingOf(settings, advertise)
  const diskReserveBytes = diskReserveMib * 2 ** 20
  const httpHostNames = [...settings.httpHost, http.host, advertise.host]
  const addresses = { http, httpHostNames, peer, advertise }
  return {
    dataPath: resolve(data),
    ...addresses,
    clusterSecretPath,
    founding,
    locality,
    diskReserveBytes,
    acceptsDamage,
    logLevel,
  }
}

function isUnspecified(host: string): boolean {
  return host === '0.0.0.0' || host === '::' || host === '[::]'
}

function foundingOf(settings: SettingValues<typeof startSettings>, advertise: Address): FoundingConfig {
  const { init, join, initialNodes, initialRanges } = settings
  if (init && join !== undefined) throw invalid('use --init to found a cluster or --join to join one, not both')
  if (!init && initialNodes !== undefined) {
    throw invalid('--initial-nodes needs --init')
  }
  const own = formatAddress(advertise)
  const named = new Set(join?.map(formatAddress))
  if (!init && initialRanges !== undefined && !named.has(own)) {
    throw invalid('--initial-ranges needs --init, or a --join that includes this node')
  }
  const isLocal = isLoopback(advertise.host)
  const [ranges, listenMs] = [initialRanges ?? INITIAL_RANGES, isLocal ? 0 : LISTEN_MS]
  if (init) {
    // A cluster that one node founded may have grown since. Only the operator can say that it has not.
    const evidence = isLocal || initialNodes === 1 ? 'none' : 'others'
    return { kind: 'init', nodes: initialNodes ?? INITIAL_NODES, ranges, evidence, listenMs, addresses: [] }
  }
  if (join === undefined) return { kind: 'none' }
  const addresses = [...named].filter((address) => address !== own)
  if (addresses.length === 0) throw invalid('--join names only this node; use --init for a cluster of one node')
  // All nodes have the same list, so they agree on the one that founds the cluster.
  if (!named.has(own) || addresses.some((address) => address < own)) return { kind: 'join', addresses }
  return { kind: 'init', nodes: named.size, ranges, evidence: 'list', listenMs, addresses }
}

function invalid(detail: string): CordilleraError {
  return new CordilleraError('CONFIG_INVALID', { detail })
}
