import { join } from 'node:path'
import { open } from 'cordillera'
import { expect, test } from 'vitest'
import { freePorts } from '../../tools/local-cluster.ts'
import { afterTest, scratchDirectory } from '../support/scratch.ts'

test('open() bootstraps one cluster from a list, and a node with a new directory rejoins it', async () => {
  const directory = scratchDirectory()
  const addresses = (await freePorts(6)).map((port) => `127.0.0.1:${port}`)
  const member = (name: string, i: number) => {
    const db = open(join(directory, name), { peer: addresses[i], http: addresses[3 + i], join: addresses.slice(0, 3) })
    afterTest(() => db.close())
    return db
  }
  const [first, , third] = ['a', 'b', 'c'].map(member)
  await first!.put('key', 'value')
  expect(await third!.get('key')).toBe('value')
  await first!.close()
  expect(await member('new', 0).get('key')).toBe('value')
})
