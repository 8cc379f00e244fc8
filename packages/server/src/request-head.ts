import type { IncomingMessage } from 'node:http'
import { CordilleraError } from '@cordillera/base'
import { crossSiteRefusal, type OwnHosts } from './cross-site.js'

/**
 * `node:http` silently drops headers above its own limit. This limit is lower, so that never
 * happens.
 */
export const HEADERS_MAX = 1_000

/**
 * BAD_REQUEST for a request head that no route accepts; undefined otherwise. Called before anything
 * is done.
 */
export function headRefusal(req: IncomingMessage, hosts: OwnHosts): CordilleraError | undefined {
  if (req.rawHeaders.length > 2 * HEADERS_MAX) return refusal(`a request can have at most ${HEADERS_MAX} headers`)
  const coding = req.headers['transfer-encoding']
  if (coding !== undefined && coding.toLowerCase() !== 'chunked') {
    return refusal('the only supported transfer coding is chunked')
  }
  const hostCount = countOf(req.rawHeaders, 'host')
  if (hostCount === 0 && req.httpVersionMinor !== 0) return refusal('the Host header is missing')
  if (hostCount > 1) return refusal('a request must have only one Host header')
  return crossSiteRefusal(req, hosts)
}

/** `name` is in lower case. */
function countOf(rawHeaders: readonly string[], name: string): number {
  let count = 0
  for (let i = 0; i < rawHeaders.length; i += 2) {
    const header = rawHeaders[i]!
    if (header.length === name.length && header.toLowerCase() === name) count++
  }
  return count
}

function refusal(detail: string): CordilleraError {
  return new CordilleraError('BAD_REQUEST', { detail })
}
