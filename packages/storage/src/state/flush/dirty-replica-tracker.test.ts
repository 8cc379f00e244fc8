import { Buffer } from 'node:buffer'
import type { Mutation } from '@cordillera/ranges'
import { describe, expect, it } from 'vitest'
import { plainWritesOf } from '../testing/plain-writes.js'
import { Fixture } from '../testing/state-store-fixture.js'

const put = (key: string): Mutation => ({ kind: 'put', key, value: Buffer.from('v') })

function apply({ store }: Fixture, ...mutations: Mutation[]): void {
  const replica = store.replicas.get(1)!
  const index = replica.appliedIndex + 1
  store.apply(replica, index, 1, plainWritesOf(index, mutations))
}

describe('a plain batch', () => {
  it('reports its deletes, so that their space comes back', async () => {
    const fixture = await Fixture.start()
    apply(fixture, put('b'), put('c'))
    expect(fixture.store.flusher.hasUnflushedDeletes).toBe(false)
    apply(fixture, { kind: 'delete', key: 'b' }, put('d'))
    expect(fixture.store.flusher.hasUnflushedDeletes).toBe(true)
  })

  it.each(['', 'm'])('must not write %j, which is outside its span', async (key) => {
    const fixture = await Fixture.start()
    expect(() => apply(fixture, put('b'), put(key))).toThrow('within its span')
    expect(fixture.store.get('b')).toBeUndefined()
  })
})
