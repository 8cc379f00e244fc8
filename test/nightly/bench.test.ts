import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { scratchDirectory } from '../support/scratch.ts'

/** Smoke tests, which judge no speed. They need root, and the packages in `bench/README.md`. */
const bench = fileURLToPath(new URL('../../bench/run.ts', import.meta.url))
const checkout = fileURLToPath(new URL('../..', import.meta.url))

test.each([
  { args: ['etcd'], row: /^get-4-client etcd +\d[\s\S]*^get-4-all cordillera +\d/m },
  { args: ['ycsb', '--systems', 'cordillera'], row: /^\| transfers among ten accounts \| 1 \| \d/m },
  { args: ['ycsb', '--metering', '--systems', 'embedded'], row: /^- metering-across-4 over metering-transaction: \d/m },
  { args: ['embedded'], row: /^iterate-all \(entries\) cordillera +\d[\s\S]*^on disk \(MB\) +\d/m },
  { args: ['ycsb', checkout, '--systems', 'cordillera', '--only', 'E'], row: /^- E-4 over Cordillera, build 1: \d/m },
  { args: ['peers', checkout, '--after-scans'], row: /^scan-4 this +\d[\s\S]*^transfer-4 this +\d/m },
  { args: ['features'], row: /^seek sharer this +\d[\s\S]*^large-put http this +\d/m },
  { args: ['features', checkout, '--via', 'embedded', '--only', 'get'], row: /^get embedded this( +[\d.]+){8}$/m },
  { args: ['failover'], row: /^stop +1 +\d/m },
  { args: ['overload'], row: /^after 0 s +\d/m },
  { args: ['scale-out', '--cases', 'put,get'], row: /(^cordillera, 6 nodes +\d[\s\S]*){2}^etcd, 6 members +\d/m },
  { args: ['ranges'], row: /^one node down, frames\/s +\d/m },
  { args: ['builds', checkout, '--connect', 'batch'], row: /^batch-16-client this +\d/m },
])('the $args.0 benchmark runs', { timeout: 300_000 }, async ({ args, row }) => {
  const options = ['--quick', '--data', scratchDirectory()]
  const { stdout } = await promisify(execFile)(process.execPath, [bench, ...args, ...options])
  expect(stdout).toMatch(row)
  expect(stdout).not.toMatch(/NaN|Infinity/)
})
