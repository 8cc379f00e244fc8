import { CordilleraError } from '@cordillera/base'

/** Written as `host:port`, with an IPv6 host in brackets. */
export interface Address {
  readonly host: string
  readonly port: number
}

/**
 * Parses `host:port` or `[ipv6]:port`. It also rejects addresses such as `256.0.0.1:80`, which
 * would make `dial` throw on every node that learns them.
 */
export function tryParseAddress(text: string): Address | undefined {
  const match = /^(?:\[([0-9a-fA-F:.]+)\]|([^:[\]/?#@\s]+)):(\d{1,5})$/.exec(text)
  const port = Number(match?.[3])
  if (match === null || port > 65_535 || !URL.canParse(`ws://${text}/`)) return undefined
  return { host: match[1] ?? match[2]!, port }
}

/** Like `tryParseAddress`, but throws `CONFIG_INVALID`. */
export function parseAddress(text: string): Address {
  const address = tryParseAddress(text)
  if (address !== undefined) return address
  throw new CordilleraError('CONFIG_INVALID', { detail: `"${text}" is not an address of the form host:port` })
}

export function formatAddress({ host, port }: Address): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}

/** Does not resolve names, so `localhost` is the only name that counts. */
export function isLoopback(host: string): boolean {
  return /^127\.\d{1,3}\.\d{1,3}\.\d{1,3}$/.test(host) || host === '::1' || host.toLowerCase() === 'localhost'
}
