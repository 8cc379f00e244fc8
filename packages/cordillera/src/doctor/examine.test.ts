import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { CordilleraError, type Diagnosis, finding, localDiagnosis } from '@cordillera/base'
import { IDENTITY_FILE } from '@cordillera/node'
import { expect, onTestFinished, test } from 'vitest'
import type { ApiClient } from '../cli/api-client.js'
import { RUN } from '../directory/directory-contents.js'
import { LastExitFile } from '../startup/last-exit.js'
import { examineCluster } from './examine-cluster.js'
import { examineDirectory } from './examine-directory.js'

const answering = (value: Diagnosis, other?: ApiClient) =>
  ({ json: async () => ({ value }), at: () => other }) as unknown as ApiClient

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

test('doctor mentions losing data only after a start has failed to repair it', async () => {
  const path = await mkdtemp(join(tmpdir(), 'cordillera-doctor-'))
  onTestFinished(() => rm(path, { recursive: true }))
  await mkdir(join(path, RUN))
  await writeFile(join(path, IDENTITY_FILE), '')
  async function adviceAfter(event: string): Promise<string> {
    new LastExitFile(path).onExit(event, new CordilleraError('STATE_DAMAGED', { detail: 'a bad block' }))
    const { findings } = await examineDirectory(path, {} as ApiClient)
    return findings.find(({ cause }) => cause.includes('a bad block'))!.next
  }
  expect(await adviceAfter('store-failed')).not.toMatch(/backup|accept-damage/)
  expect(await adviceAfter('start-failed')).toMatch(/replace this node.*--accept-damage/)
})
