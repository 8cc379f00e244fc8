import { type Address, formatAddress, tryParseAddress } from './address.js'
import { LOG_LEVELS, type LogLevel } from './log-level.js'
import type { Setting } from './settings.js'

/**
 * Every setting of every command, with its check and its default. The names of flags, variables and
 * lines of the configuration file follow from the names here. The message of a check completes
 * "--flag must be …".
 */
export const startSettings = {
  data: text('DIR', 'data directory; created if it is missing'),
  http: address('H:P', 'address of the HTTP API', { host: '127.0.0.1', port: 7070 }),
  httpHost: hostNames('NAME,…', 'DNS names with a dot that HTTP clients use'),
  peer: address('H:P', 'address for other nodes and clients', { host: '127.0.0.1', port: 7100 }),
  advertise: address('H:P', 'address that other nodes connect to, if not --peer'),
  clusterSecretFile: text('FILE', 'file with the shared secret; required beyond loopback'),
  init: toggle('found a cluster; ignored if the directory has data'),
  initialNodes: count('N', 'with --init: size of the new cluster (1)', 1, 100),
  initialRanges: count('N', 'number of ranges of a new cluster (16)', 1, 10_000),
  join: addresses('H:P,…', 'peer addresses of a cluster to join; list all nodes to found one'),
  locality: locality('k=v,…', 'location of this node, largest first: region=a,zone=b'),
  diskReserveMib: count('MIB', 'refuse values below this much free space (256)', 0, 1_048_576, 256),
  acceptDamage: toggle('open damaged data and accept the loss'),
  logLevel: oneOf('L', `lowest level to log: ${LOG_LEVELS.join(', ')} (info)`, LOG_LEVELS, 'info' as LogLevel),
} as const

export const demoSettings = {
  nodes: count('N', 'number of nodes (3, or as many as before)', 1, 9),
  data: text('DIR', 'data directory of all nodes (./data/demo)'),
  httpPort: count('PORT', 'HTTP port of the first node; the others follow', 1, 65_535, 7070),
  peerPort: count('PORT', 'peer port of the first node; the others follow', 1, 65_535, 7100),
  logLevel: startSettings.logLevel,
} as const

export const clientSettings = {
  endpoint: endpoint('URL', 'URL of any node (http://127.0.0.1:7070)', 'http://127.0.0.1:7070'),
  output: oneOf('FORMAT', 'table, or json for the HTTP response', ['table', 'json'] as const, 'table'),
} as const

/** The names that variables and configuration files may use, whichever command runs. */
export const settingNames: readonly string[] = [
  ...new Set([startSettings, demoSettings, clientSettings].flatMap((table) => Object.keys(table))),
]

function text(argument: string, description: string): Setting<string> {
  return {
    argument,
    description,
    parse: (value) => {
      if (value === '') throw new Error('a path')
      return value
    },
  }
}

function toggle(description: string): Setting<boolean> & { default: boolean } {
  return {
    description,
    default: false,
    parse: (value) => {
      if (value === 'true' || value === '1') return true
      if (value === 'false' || value === '0') return false
      throw new Error('true or false')
    },
  }
}

function count(argument: string, description: string, min: number, max: number): Setting<number>
function count(
  argument: string,
  description: string,
  min: number,
  max: number,
  preset: number,
): Setting<number> & { default: number }
function count(argument: string, description: string, min: number, max: number, preset?: number): Setting<number> {
  return {
    argument,
    description,
    ...(preset === undefined ? {} : { default: preset }),
    parse: (value) => {
      const number = /^\d{1,9}$/.test(value) ? Number(value) : Number.NaN
      if (!(number >= min && number <= max)) throw new Error(`a whole number from ${min} to ${max}`)
      return number
    },
  }
}

function oneOf<const T extends string>(
  argument: string,
  description: string,
  values: readonly T[],
  preset: T,
): Setting<T> & { default: T } {
  return {
    argument,
    description,
    default: preset,
    parse: (value) => {
      const found = values.find((known) => known === value)
      if (found === undefined) throw new Error(`one of ${values.join(', ')}`)
      return found
    },
  }
}

function address(argument: string, description: string): Setting<Address>
function address(argument: string, description: string, preset: Address): Setting<Address> & { default: Address }
function address(argument: string, description: string, preset?: Address): Setting<Address> {
  const shown = preset === undefined ? description : `${description} (${formatAddress(preset)})`
  return { argument, description: shown, ...(preset === undefined ? {} : { default: preset }), parse: parseAddress }
}

function addresses(argument: string, description: string): Setting<readonly Address[]> {
  return {
    argument,
    description,
    parse: (value) => value.split(',').map((part) => parseAddress(part.trim())),
  }
}

function hostNames(argument: string, description: string): Setting<readonly string[]> & { default: readonly string[] } {
  return {
    argument,
    description,
    default: [],
    parse: (value) => {
      const names = value.split(',').map((part) => part.trim())
      if (!names.every((name) => /^[\w-]+(?:\.[\w-]+)*\.?$/.test(name))) {
        throw new Error('host names without a port, like db-1.example')
      }
      return names
    },
  }
}

function locality(argument: string, description: string): Setting<string> & { default: string } {
  return {
    argument,
    description,
    default: '',
    parse: (value) => {
      if (value !== '' && !/^[\w.-]+=[\w.-]+(?:,[\w.-]+=[\w.-]+)*$/.test(value)) {
        throw new Error('pairs like region=a,zone=b')
      }
      return value
    },
  }
}

function endpoint(argument: string, description: string, preset: string): Setting<string> & { default: string } {
  return {
    argument,
    description,
    default: preset,
    parse: (value) => {
      const url = tryUrl(value.includes('://') ? value : `http://${value}`)
      if (url === undefined || !/^https?:$/.test(url.protocol)) throw new Error('an address like http://127.0.0.1:7070')
      // Requests go to the root of a node: a path would have to be dropped.
      if (url.pathname !== '/' || url.search !== '' || url.hash !== '' || url.username !== '' || url.password !== '') {
        throw new Error('an address without a path, a query or a user, like http://127.0.0.1:7070')
      }
      return url.origin
    },
  }
}

function tryUrl(value: string): URL | undefined {
  return URL.canParse(value) ? new URL(value) : undefined
}

function parseAddress(value: string): Address {
  const parsed = tryParseAddress(value)
  if (parsed === undefined) throw new Error('a host and a port, like 127.0.0.1:7100')
  return parsed
}
