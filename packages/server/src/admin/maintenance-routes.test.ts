import { CordilleraError } from '@cordillera/base'
import { expect, it, onTestFinished, vi } from 'vitest'
import { serveFake } from '../testing/http-client.js'

it.for([
  ['GET', '/v1/admin/history?node=2', 'history'],
  ['GET', '/v1/admin/metrics?node=2', 'metrics'],
  ['POST', '/v1/admin/nodes/2/profile', 'profile'],
] as const)('%s %s may be repeated if the node does not answer', async ([method, path, call]) => {
  const served = await serveFake()
  onTestFinished(() => served.close())
  vi.spyOn(served.node.health.diagnostics, call).mockRejectedValue(new CordilleraError('OUTCOME_UNKNOWN'))
  expect((await served.send({ method, path })).json()).toMatchObject({ code: 'UNAVAILABLE', retry: 'other-node' })
})
