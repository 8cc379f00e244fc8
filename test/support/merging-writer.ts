import { DEFAULT_SETTINGS, keyspaceSpan } from '@cordillera/ranges'
import type * as Library from '../../packages/cordillera/src/library/open.ts'
import type * as Database from '../../packages/database/src/index.ts'
import { ROOT } from '../../tools/paths.ts'

/**
 * Writes across ranges while they merge, until it is killed. Each acknowledged batch puts its name
 * under all the given prefixes. It prints that name and the number of ranges, beside its log.
 */

const [location, round, ...prefixes] = process.argv.slice(2) as [string, string, ...string[]]
// A standalone database has no settings, and the bundle has its own copy of the defaults.
Object.assign(DEFAULT_SETTINGS, { rangeMergeCooldownMs: 0 })
const unbundled = (path: string) => import(new URL(`packages/${path}.js`, ROOT).href)
const { open }: typeof Library = await unbundled('cordillera/dist/library/open')
const { runJob }: typeof Database = await unbundled('database/dist/index')

const db = open(location, { logLevel: 'info' })
await Promise.all(
  Array.from({ length: 4 }, async (_, lane) => {
    for (let i = 0; ; i++) {
      const name = `${round}-${lane}-${i}`
      await db.batch(prefixes.map((prefix) => ({ type: 'put', key: prefix + name, value: '' })))
      const ranges = await runJob(db, async (store) => store.splitByRange(keyspaceSpan(db.keyspace)).length)
      console.log(JSON.stringify({ acknowledged: name, ranges }))
    }
  }),
)
