import { isIP } from 'node:net'
import {
  duration,
  listOf,
  oneOf,
  type Parse,
  parseBoolean,
  size,
  sizeInMiB,
  WEIGHT_MAX,
  WEIGHT_MIN,
  wholeNumber,
} from '@cordillera/base'
import { type Address, tryParseAddress } from '@cordillera/rpc'
import { LOG_LEVELS } from '../platform/log-level.js'
import { MEMORY_MIB_MAX, MEMORY_MIB_MIN } from './cache-sizes.js'
import type { Setting } from './settings.js'

/** Each process is a node with links to all others, so the links grow with the square of this. */
export const PROCESSES_MAX = 64

/** The names of flags, environment variables and configuration keys derive from these names. */
export const startSettings = {
  data: optional('DIR', 'data directory; created if it is missing', parsePath),
  http: withDefault('H:P', 'address of the HTTP API (127.0.0.1:7070)', parseAddress, '127.0.0.1:7070'),
  httpHost: optional('NAME,…', 'domain names that HTTP clients may use', listOf(parseHostName)),
  etcd: optional('H:P', 'address for the etcd v3 API (experimental)', (value) => parseAddress(value, 2379)),
  peer: withDefault('H:P', 'address for other nodes and clients (127.0.0.1:7100)', parseAddress, '127.0.0.1:7100'),
  advertise: optional('H:P', 'address that other nodes connect to, if not --peer', parseAddress),
  tlsDir: optional('DIR', 'directory with the node certificate; see cert create', parsePath),
  auditWrites: toggle('with --tls-dir: log the key of every write'),
  insecure: toggle('without TLS, serve other users and machines'),
  init: toggle('create a cluster; ignored if the directory has data'),
  initialNodes: optional('N', 'with --init: size of the new cluster (1)', wholeNumber({ min: 1, max: 100 })),
  initialRanges: optional('N', 'number of ranges of a new cluster (1)', wholeNumber({ min: 1, max: 10_000 })),
  join: optional('H:P,…', 'peer addresses of a cluster to join; list all nodes to create one', listOf(parseAddress)),
  locality: withDefault('k=v,…', 'failure domains, outermost first: region=a,zone=b', parseLocality, ''),
  weight: optional('W', 'relative share of data and load (1, or as last set)', parseWeight),
  processes: optional('N|auto', 'use N cores, and N ports from --peer upward (1)', parseProcesses),
  diskReserveMiB: optional(
    'MIB',
    'refuse puts below this much free space (256; less on a small disk)',
    sizeInMiB(0, 1_048_576),
  ),
  drainWaitMs: optional(
    'MS',
    'keep serving this long after /readyz fails (automatic)',
    duration({ bareUnit: 'ms', max: 3_600_000 }),
  ),
  memoryMiB: optional('MIB', 'memory for all caches (automatic)', sizeInMiB(MEMORY_MIB_MIN, MEMORY_MIB_MAX)),
  compression: withDefault('BOOL', 'compress stored data (true)', parseBoolean, 'true'),
  verifyTables: toggle('verify all stored data before starting'),
  acceptDamage: toggle('open damaged data and accept the loss'),
  logLevel: withDefault('L', `lowest level to log: ${LOG_LEVELS.join(', ')} (info)`, oneOf(LOG_LEVELS), 'info'),
} as const

export const demoSettings = {
  nodes: optional('N', 'number of nodes (3, or as many as before)', wholeNumber({ min: 1, max: 9 })),
  data: optional('DIR', 'data directory of all nodes (./data/demo)', parsePath),
  httpPort: withDefault(
    'PORT',
    'HTTP port of the first node; others follow (7070)',
    wholeNumber({ min: 1, max: 65_535 }),
    '7070',
  ),
  peerPort: withDefault(
    'PORT',
    'peer port of the first node; others follow (7100)',
    wholeNumber({ min: 1, max: 65_535 }),
    '7100',
  ),
  etcdPort: optional(
    'PORT',
    'first port of the experimental etcd API (2379, if free)',
    wholeNumber({ min: 1, max: 65_535 }),
  ),
  consolePort: optional('PORT', 'port of the console (the first HTTP port + 10)', wholeNumber({ min: 1, max: 65_535 })),
  open: toggle('open the console in a browser'),
  logLevel: startSettings.logLevel,
  insecure: toggle('serve the other users of this machine too'),
} as const

const tokenFile = optional('FILE', 'log in with the token in this file', parsePath)
const clientTlsDir = optional('DIR', 'use TLS, with the certificates in this directory', parsePath)

/** These exist only as flags. The default stays below the 825 days that macOS accepts. */
export const certSettings = {
  host: optional('NAME,…', 'names and IP addresses that HTTPS clients use', listOf(parseCertificateHost)),
  days: withDefault('N', 'lifetime of the certificates (800)', wholeNumber({ min: 1, max: 3_650 }), '800'),
} as const

export const importSettings = {
  data: optional('DIR', 'target data directory (SOURCE-cordillera)', parsePath),
  connect: optional('H:P,…', 'import into the cluster at these peer addresses', listOf(parseAddress)),
  tlsDir: clientTlsDir,
  tokenFile,
  bytesPerSecMax: optional('SIZE', 'copy at most this much a second, like 5MiB', size({ min: 1, isRate: true })),
} as const

export const backupSettings = {
  ...importSettings,
  data: optional('DIR', 'data directory of the database', parsePath),
  connect: optional('H:P,…', 'peer addresses of the cluster', listOf(parseAddress)),
  output: withDefault('FORMAT', 'table or json', oneOf(['table', 'json']), 'table'),
} as const

export const clientSettings = {
  endpoint: withDefault('URL', 'URL of any node (http://127.0.0.1:7070)', parseEndpoint, 'http://127.0.0.1:7070'),
  tlsDir: clientTlsDir,
  tokenFile,
  output: withDefault('FORMAT', 'table, or json for the HTTP response', oneOf(['table', 'json']), 'table'),
} as const

/** The names that variables and configuration files may use, whichever command runs. */
export const settingNames: readonly string[] = [
  ...new Set([startSettings, demoSettings, importSettings, clientSettings].flatMap((table) => Object.keys(table))),
]

function optional<T>(argument: string, description: string, parse: Parse<T>): Setting<T> {
  return { argument, description, parse }
}

function withDefault<T>(argument: string, description: string, parse: Parse<T>, text: string) {
  return { argument, description, parse, default: parse(text) }
}

function toggle(description: string) {
  return { description, parse: parseBoolean, default: false }
}

function parseProcesses(value: string): number | 'auto' {
  if (value.toLowerCase() === 'auto') return 'auto'
  if (/^[1-9]\d*$/.test(value) && Number(value) <= PROCESSES_MAX) return Number(value)
  throw new Error(`auto, or a whole number from 1 to ${PROCESSES_MAX}`)
}

function parsePath(value: string): string {
  if (value === '') throw new Error('a path')
  if (/^(file:|~([/\\]|$))/i.test(value)) throw new Error('a full or relative path, without a leading "~" or "file:"')
  return value
}

function parseHostName(value: string): string {
  if (/^[\w-]+(?:\.[\w-]+)*\.?$/.test(value)) return value
  throw new Error('host names without a port, like db-1.example')
}

function parseCertificateHost(value: string): string {
  if (isIP(value) !== 0) return value
  parseHostName(value.replace(/^\*\./, ''))
  return value
}

function parseLocality(value: string): string {
  if (value === '' || /^[\w.-]+=[\w.-]+(?:,[\w.-]+=[\w.-]+)*$/.test(value)) return value
  throw new Error('pairs like region=a,zone=b')
}

function parseWeight(value: string): number {
  const weight = /^\d*\.?\d+$/.test(value) ? Number(value) : Number.NaN
  if (weight >= WEIGHT_MIN && weight <= WEIGHT_MAX) return weight
  throw new Error(`a number from ${WEIGHT_MIN} to ${WEIGHT_MAX}`)
}

function parseEndpoint(value: string): string {
  const text = value.includes('://') ? value : `http://${value}`
  const url = URL.canParse(text) ? new URL(text) : undefined
  if (url === undefined || !/^https?:$/.test(url.protocol)) throw new Error('an address like http://127.0.0.1:7070')
  if (url.pathname !== '/' || url.search !== '' || url.hash !== '' || url.username !== '' || url.password !== '') {
    throw new Error('an address without a path, a query or a user, like http://127.0.0.1:7070')
  }
  return url.origin
}

function parseAddress(value: string, examplePort = 7100): Address {
  const parsed = tryParseAddress(value)
  if (parsed === undefined) throw new Error(`a host and a port, like 127.0.0.1:${examplePort}`)
  return parsed
}
