import type { IncomingMessage } from 'node:http'
import { isIP, isIPv6 } from 'node:net'
import { badRequest, type CordilleraError } from '@cordillera/base'
import { isConsoleVisit } from '../console-file-server.js'
import { quoteInput } from '../messages/problem.js'

/**
 * Keeps a malicious web page from using a visitor's browser to reach a node.
 *
 * Browsers name the site of a page in `Sec-Fetch-Site` and `Origin`. That does not help if an
 * attacker points a DNS name at the node (DNS rebinding), because the page then talks to its "own"
 * server. So the node only accepts hosts that no attacker can own: IP addresses, names without a
 * dot, and configured names. With TLS any name will do, because the browser checks the certificate.
 *
 * Without TLS, browsers send `Sec-Fetch-Site` only to loopback, and a GET may lack `Origin` too. So
 * no GET may change anything, and every body has `nosniff`, lest a page load it as a script.
 */
export class AllowedHosts {
  readonly #names: ReadonlySet<string> | 'any'

  constructor(names: readonly string[] | 'any' = []) {
    this.#names = names === 'any' ? names : new Set(names.map(plainName))
  }

  /** Whether `host`, the value of a `Host` header, names this node. The port does not matter. */
  includes(host: string): boolean {
    const [, bracketed, name] = HOST.exec(host) ?? []
    if (bracketed !== undefined) return isIPv6(bracketed)
    if (name === undefined) return false
    if (this.#names === 'any') return true
    const plain = plainName(name)
    return !plain.includes('.') || isIP(plain) !== 0 || this.#names.has(plain)
  }
}

/** Returns BAD_REQUEST if a page of another site may have sent the request. */
export function crossSiteRefusal(req: IncomingMessage, hosts: AllowedHosts): CordilleraError | undefined {
  const { host, origin, 'sec-fetch-site': site } = req.headers
  for (const named of [host, authorityOf(req.url ?? '')]) {
    if (named === undefined || hosts.includes(named)) continue
    return badRequest(`unknown host ${quoteInput(named)}; if that is this node, name it with --http-host`)
  }
  // An alert or another node may link to the console, whose files hold no data.
  if (isConsoleVisit(req)) return undefined
  // No page can forge this header. Unlike `Host`, it passes a proxy unchanged.
  if (site === 'same-origin') return undefined
  if (site !== undefined && site !== 'none') return badRequest(REFUSED)
  if (origin === undefined || isOwnOrigin(origin, host)) return undefined
  const mismatch = `Origin ${quoteInput(origin)} does not match Host ${quoteInput(host ?? '')}`
  return badRequest(`${REFUSED}: ${mismatch}. A proxy must pass Host on, with its port`)
}

const REFUSED = 'requests from web pages of other sites are refused'

/** A name or a bracketed IPv6 address, with an optional port. */
const HOST = /^(?:\[([\da-f:.]+)\]|([\w-]+(?:\.[\w-]+)*\.?))(?::\d{0,5})?$/i

/** DNS names are case-insensitive and may end with a dot. */
function plainName(name: string): string {
  return name.toLowerCase().replace(/\.$/, '')
}

/** The host in a target like `http://host/path`, which overrides `Host` (RFC 9112, 3.2.2). */
function authorityOf(target: string): string | undefined {
  return target.startsWith('/') ? undefined : /^[a-z][a-z\d+.-]*:\/\/([^/?#]*)/i.exec(target)?.[1]
}

/** The scheme only matters for its default port, because a proxy may have terminated TLS. */
function isOwnOrigin(origin: string, host: string | undefined): boolean {
  if (host === undefined || !URL.canParse(origin)) return false
  const { protocol, host: from } = new URL(origin)
  const own = `${protocol}//${host}`
  return from !== '' && URL.canParse(own) && new URL(own).host === from
}
