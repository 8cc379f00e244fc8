import { setImmediate, setTimeout as sleep } from 'node:timers/promises'
import { Router } from '@cordillera/router'
import { describe, expect, it, vi } from 'vitest'
import type { Cordillera } from '../index.js'
import { simulate } from '../simulate.js'
import { open } from './open.js'

const KEYS = Array.from({ length: 400 }, (_, i) => `k${1_000 + 2 * i}`)

type Run = (test: (db: Cordillera) => Promise<void>) => Promise<void>
const embedded: Run = async (test) => {
  const db = open(':memory:')
  await db.presplit([KEYS[200]!])
  await test(db).finally(() => db.close())
}
const connected: Run = async (test) => {
  await simulate({ seeds: '1', faults: [] }, (sim) => test(sim.connect()))
}

const fill = (db: Cordillera, keys: string[], options = {}) =>
  db.batch(keys.map((key) => ({ type: 'put', key, value: key, ...options })))

describe.each([
  ['embedded', embedded],
  ['connected', connected],
])('many gets in turn, %s', (name, run) => {
  it('see their snapshot, with its versions and expiries', () =>
    run(async (db) => {
      await fill(db, KEYS.slice(0, 300))
      await fill(db, KEYS.slice(300, 320), { ttl: 1 })
      await fill(db, KEYS.slice(320, 380), { ttl: 3_600_000 })
      await sleep(20)
      const expected = await Promise.all(KEYS.map((key) => db.getEntry(key)))
      const read = vi.spyOn(Router.prototype, 'read')
      const found = await db.transaction(async (tx) => {
        await db.batch().del(KEYS[250]!).put(KEYS[251]!, 'new').put(KEYS[390]!, 'new').write()
        const entries = []
        for (const key of KEYS) entries.push(await tx.getEntry(key))
        return entries
      })
      const requests = read.mock.calls.length
      read.mockRestore()
      expect(found).toEqual(expected)
      // On a real clock, the number depends on the speed of the machine.
      expect(requests).toBeLessThan(name === 'connected' ? KEYS.length / 2 : KEYS.length)
    }))

  it.each([
    ['a key that they found', KEYS[250]!, 2],
    ['a key that they missed', KEYS[390]!, 2],
    ['no key between theirs', 'k1501', 1],
  ])('conflict with %s', (_, changed, expected) =>
    run(async (db) => {
      await fill(db, KEYS.slice(0, 380))
      let attempts = 0
      const seen = await db.transaction(async (tx) => {
        const values = new Map<string, string | undefined>()
        for (const key of KEYS) values.set(key, await tx.get(key))
        if (++attempts === 1) await db.put(changed, 'new')
        await tx.put('total', '')
        return values.get(changed)
      })
      expect([attempts, seen]).toEqual([expected, expected === 2 ? 'new' : undefined])
    }),
  )
})

it('an endless run of gets lets the event loop turn, and can be aborted', () =>
  embedded(async (db) => {
    const controller = new AbortController()
    const endless = db.transaction(
      async (tx) => {
        for (let i = 0; ; i++) {
          if (i === 100) void setImmediate().then(() => controller.abort())
          await tx.get('a')
        }
      },
      { signal: controller.signal },
    )
    await expect(endless).rejects.toMatchObject({ code: 'LEVEL_ABORTED' })
  }))
