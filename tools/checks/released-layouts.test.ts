import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { PROTOCOL_NEWEST, PROTOCOLS } from '@cordillera/base'
import { expect, it } from 'vitest'

/**
 * Freezes the recorded layouts, so that `npm run record-layouts` cannot hide a forgotten gate. When
 * a protocol is released, empty its line and fill in the hash from the failure. Never edit a hash.
 */
const HASHES: Record<number, string> = {
  1: '218bdd1c5dbdfbb8d9c57e499bbec2f2',
  2: 'e323753e4ae323492c3cf31e7aef0afc',
  3: '15da68dc335dd088c184f95a1865ba7e',
}

it.each(PROTOCOLS)('protocol %i is frozen, unless it is the newest and unreleased', (protocol) => {
  const sha = createHash('sha256')
  for (const name of ['ranges', 'rpc', 'storage']) {
    sha.update(readFileSync(new URL(`../../packages/${name}/layouts/${protocol}.txt`, import.meta.url)))
  }
  const hash = sha.digest('hex').slice(0, 32)
  const allowed = protocol === PROTOCOL_NEWEST ? [hash, 'unreleased'] : [hash]
  expect(allowed, `the layouts hash to ${hash}`).toContain(HASHES[protocol] ?? 'unreleased')
})
