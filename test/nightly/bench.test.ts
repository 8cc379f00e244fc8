import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { LocalCluster } from '../../tools/local-cluster.js'
import { compiled } from '../../tools/paths.js'
import { scratchDirectory } from '../support/scratch.js'

/** Smoke tests, which judge no speed. They need root, and the packages in `bench/README.md`. */
const bench = fileURLToPath(compiled('bench/run.ts'))
const checkout = fileURLToPath(new URL('../..', import.meta.url))

test.each([
  { args: ['etcd'], row: /^get-4-client etcd +\d[\s\S]*^get-4-all cordillera +\d/m },
  { args: ['ycsb', '--systems', 'cordillera,etcd'], row: /^\| transfers among ten accounts \| 1 \| \d/m },
  { args: ['embedded'], row: /^iterate-all \(entries\) cordillera +\d[\s\S]*^on disk \(MB\) +\d/m },
  { args: ['latency'], row: /^put, oracle, 12 clients +\d/m },
  { args: ['failover'], row: /^stop +1 +\d/m },
  { args: ['overload'], row: /^after 0 s +\d/m },
  { args: ['grow'], row: /^0\.02 +\d[\s\S]*^restart +\d/m },
  { args: ['grow', '--stores', 'node,open', '--values', 'random'], row: /^restart +\d[\s\S]*^restart +\d/m },
  { args: ['backup'], row: /^restore, entries\/s +\d/m },
  { args: ['scale-out', '--cases', 'put,get-http'], row: /^etcd, 6 members +\d[\s\S]*^cordillera, 6 nodes +\d/m },
  { args: ['scale-out', '--cpu'], row: /^put +1 +\d/m },
  { args: ['ranges'], row: /^one node down, frames\/s +\d/m },
  { args: ['builds', checkout, '--connect', 'batch'], row: /^batch-16-client this +\d/m },
  { args: ['profile'], row: /^ +\d+\.\d+ .*raft-core/m },
])('the $args.0 benchmark runs', { timeout: 300_000 }, async ({ args, row }) => {
  const options = ['--quick', '--data', scratchDirectory()]
  const { stdout } = await promisify(execFile)(process.execPath, [bench, ...args, ...options])
  expect(stdout).toMatch(row)
  expect(stdout).not.toMatch(/NaN|Infinity/)
})

test('the scale benchmark loads a running cluster', { timeout: 300_000 }, async () => {
  const cluster = await LocalCluster.create({ directory: scratchDirectory() })
  onTestFinished(() => cluster.close())
  await cluster.start()
  const endpoints = cluster.nodes.map(({ url }) => url).join()
  const args = [bench, 'scale', '--quick', '--endpoints', endpoints, '--workloads', 'put,transaction']
  const { stdout } = await promisify(execFile)(process.execPath, args)
  expect(stdout).toMatch(/^put connect +\d[\s\S]*^transaction http +\d/m)
})
