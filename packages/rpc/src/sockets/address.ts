import { CordilleraError } from '@cordillera/base'

export interface HostPort {
  readonly host: string
  readonly port: number
}

/**
 * Parses `host:port` or `[ipv6]:port`, or throws `CONFIG_INVALID`. It also rejects addresses such
 * as `256.0.0.1:80`, which would make `dial` throw on every node that learns them.
 */
export function parseAddress(address: string): HostPort {
  const match = /^(?:\[([0-9a-fA-F:.]+)\]|([^:[\]/?#@\s]+)):(\d{1,5})$/.exec(address)
  const port = Number(match?.[3])
  if (match === null || port > 65_535 || !URL.canParse(`ws://${address}/`)) {
    throw new CordilleraError('CONFIG_INVALID', { detail: `"${address}" is not an address of the form host:port` })
  }
  return { host: match[1] ?? match[2]!, port }
}

export function formatAddress({ host, port }: HostPort): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}

/** Does not resolve names, so `localhost` is the only name that counts. */
export function isLoopback(host: string): boolean {
  return /^127\.\d{1,3}\.\d{1,3}\.\d{1,3}$/.test(host) || host === '::1' || host.toLowerCase() === 'localhost'
}
