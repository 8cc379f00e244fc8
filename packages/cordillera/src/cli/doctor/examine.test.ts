import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { CordilleraError, type Diagnosis, finding, localDiagnosis } from '@cordillera/base'
import { IDENTITY_FILE } from '@cordillera/node'
import { LastExitFile, RUN, writeOwner } from '@cordillera/runtime'
import { expect, onTestFinished, test } from 'vitest'
import type { ApiClient } from '../http/api-client.js'
import { examineCluster } from './examine-cluster.js'
import { examineDirectory } from './examine-directory.js'

const answering = (value: Diagnosis, other?: ApiClient) =>
  ({ json: async () => value, at: () => other }) as unknown as ApiClient

test('doctor does not ask to start a node that is already starting', async () => {
  const common = { severity: 'warning', cause: '' } as const
  const down = finding({ ...common, code: 'NODE_DOWN', title: 'Node 2 does not answer', next: 'start it', nodes: [2] })
  const starting = finding({ ...common, code: 'NOT_JOINED', title: 'This node is still starting', next: 'wait' })
  const first = {
    ...localDiagnosis(0, [down]),
    checkedBy: { clusterId: 'c', nodeId: 1 },
    silent: [2],
    silentAddresses: ['n2:7070'],
  }
  const { findings } = await examineCluster(answering(first, answering(localDiagnosis(0, [starting]))))
  expect(findings).toMatchObject([
    { code: 'NODE_DOWN', cause: expect.stringContaining('still starting'), next: 'on that node: wait' },
  ])
})

test('doctor mentions losing data only after a start has failed to repair it, and never for a bug', async () => {
  const path = await mkdtemp(join(tmpdir(), 'cordillera-doctor-'))
  onTestFinished(() => rm(path, { recursive: true }))
  await mkdir(join(path, RUN))
  await writeFile(join(path, IDENTITY_FILE), '')
  async function adviceAfter(
    event: string,
    error: Error = new CordilleraError('STATE_DAMAGED', { detail: 'a bad block' }),
  ): Promise<string> {
    new LastExitFile(path).onExit(event, error)
    const { findings } = await examineDirectory(path, {} as ApiClient)
    return findings.find(({ cause }) => cause.includes(error.message))!.next
  }
  expect(await adviceAfter('store-failed')).not.toMatch(/backup|accept-damage/)
  expect(await adviceAfter('start-failed')).toMatch(/replace this node.*--accept-damage/)
  expect(await adviceAfter('start-failed', new TypeError('a planted bug'))).toContain('keep all data directories')
})

test('doctor names the store that ran out of memory while it started, and not an earlier exit', async () => {
  const path = await mkdtemp(join(tmpdir(), 'cordillera-doctor-'))
  onTestFinished(() => rm(path, { recursive: true }))
  const sibling = join(path, 'process-1')
  for (const store of [path, sibling]) await mkdir(join(store, RUN), { recursive: true })
  await mkdir(join(path, 'state'))
  await writeFile(join(path, RUN, 'last-exit'), '{"at":"2020-01-01T00:00:00.000Z","event":"stopped"}')
  await writeOwner(path, { http: '', peer: '' })
  const running = { startedAtMs: 1, use: { heapLimitBytes: 2 ** 28 } }
  await writeFile(join(sibling, RUN, 'memory'), JSON.stringify({ killsAtMs: [Date.now()], running }))
  await writeFile(join(sibling, RUN, 'fatal-error'), '"trigger": "OOMError"')
  const { findings } = await examineDirectory(path, {} as ApiClient)
  expect(findings.filter(({ code }) => code !== 'DISK_FULL')).toMatchObject([
    { severity: 'critical', title: 'Process 1 ran out of memory 2 times in the last 24 hours' },
    { code: 'NODE_DOWN', cause: expect.stringContaining('recorded no exit') },
  ])
})
