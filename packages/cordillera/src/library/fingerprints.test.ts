import { Buffer } from 'node:buffer'
import { expect, it, onTestFinished, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import * as idempotency from './idempotency.js'
import { open } from './open.js'

vi.mock('./idempotency.js', { spy: true })

// A retry may come from the next release, and must not fail with IDEMPOTENCY_KEY_REUSED there.
it('the fingerprints of writes never change', async () => {
  const db = open(scratchPath())
  onTestFinished(() => db.close())
  await db.put('k', '1', { ttl: 60_000, ifVersion: 0, idempotencyKey: 'put' })
  await db.add('k', 1, { idempotencyKey: 'add' })
  await db.add('k', -2, { ttl: 60_000, idempotencyKey: 'add-ttl' })
  await db.del('k', { idempotencyKey: 'del' })
  await db.batch().put('j', '1').add('k', 3, { ttl: 60_000 }).write({ idempotencyKey: 'batch' })
  const made = [
    ...vi.mocked(idempotency.idempotencyOfBatch).mock.results.map(({ value }) => value('default\0k')),
    ...vi.mocked(idempotency.idempotencyOfStep).mock.results.map(({ value }) => value),
  ]
  expect(made.map((bytes) => Buffer.from(bytes).toString('hex'))).toEqual([
    '8ac8a2d0585805290a87f7b48e11a5ef3d8dcce3275b5534b2544626a83bc525',
    '29469c98f021f134e2a50b2d001d00824c878cede52eb7103c359be3298a99af',
    '383a8b44061a92503f641267783bbee97ad11e22e139a25d8362db9dcce46f6f',
    'd40b3254ac0ab5485dcaa7e515382c561383c5030e317590008f888c242f6e1e',
    'c937bc069fc8437c8ca744f0b61d22b964128e964ea452b3b250b9cd61257895',
  ])
})
