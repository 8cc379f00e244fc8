import { cpSync, renameSync, symlinkSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type * as cordillera from 'cordillera'
import { expect, test } from 'vitest'
import { afterTest, scratchDirectory } from './support/scratch.ts'

const inCheckout = (path: string): string => fileURLToPath(new URL(`../${path}`, import.meta.url))

test('a database keeps working once the files of its package are gone', async () => {
  const root = scratchDirectory()
  const bundle = join(root, 'bundle')
  cpSync(inCheckout('packages/cordillera/dist/bundle'), bundle, { recursive: true })
  symlinkSync(inCheckout('packages/cordillera/dist/checked-level'), join(root, 'checked-level'), 'junction')
  symlinkSync(inCheckout('node_modules'), join(root, 'node_modules'), 'junction')
  const { open }: typeof cordillera = createRequire(import.meta.url)(join(bundle, 'index.cjs'))
  const db = open(join(root, 'data'))
  afterTest(() => db.close())
  await db.open()
  renameSync(bundle, `${bundle}-gone`)

  await expect(db.backup(join(root, 'backup'))).rejects.toMatchObject({ code: 'RESTART_NEEDED' })
  await expect(open(':memory:').open()).rejects.toMatchObject({ cause: { code: 'RESTART_NEEDED' } })
  await db.put('a', '1', { ttl: 3_600_000 })
  await db.transaction((tx) => tx.put('b', '2'))
  await db.compactRange('a', 'z')
  await db.close()
  await db.open()
  expect(await db.keys().all()).toEqual(['a', 'b'])

  renameSync(`${bundle}-gone`, bundle)
  await db.backup(join(root, 'backup'))
})
