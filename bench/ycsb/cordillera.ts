import { join } from 'node:path'
import { LocalCluster } from '../../tools/local-cluster.ts'
import { type Build, importFrom } from '../support/checkouts.ts'
import { changeSettings } from '../support/loads.ts'
import { METERING_TABLES, RECORD_TABLES, storeOf, type Value } from './cordillera-store.ts'
import { isMetering } from './metering.ts'
import { keyAt, needsRecords, type WorkloadName } from './workloads.ts'

export const replicas = 3
export const usesBuild = true

export const version = () => 'Cordillera'

export async function start(directory: string, { build }: { build: Build }) {
  const cluster = await LocalCluster.create({
    ...build,
    directory: join(directory, `cordillera-${build.name}`),
    nodes: replicas,
  })
  await cluster.start()
  const { nodes } = cluster
  // The ranges stand for those of a larger data set, so they must not merge again.
  await changeSettings(cluster, { rangeMergeBytes: 0 })
  return { nodes, addresses: nodes.map((node) => node.peerAddress), close: () => cluster.close() }
}

export async function connect(
  addresses: string[],
  { ranges, only, build }: { ranges: number; only: WorkloadName[]; build: Build },
) {
  const library = await importFrom(build, 'index')
  const db = library.connect<string, Value>(addresses, { valueEncoding: 'json' })
  const tables = [...(needsRecords(only) ? RECORD_TABLES : []), ...(only.some(isMetering) ? METERING_TABLES : [])]
  const startsOf = (table: string) => Array.from({ length: ranges }, (_, i) => keyAt(table, i / ranges))
  await db.presplit(tables.flatMap(startsOf))
  return storeOf(db)
}
