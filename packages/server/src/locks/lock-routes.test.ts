import { expect, it, onTestFinished, vi } from 'vitest'
import { serveFake } from '../testing/http-client.js'

it('refuses an id whose key holds another value, instead of retrying forever', async () => {
  const served = await serveFake()
  onTestFinished(() => served.close())
  await served.send({ method: 'PUT', path: '/v1/kv/default%00a%00me?keyspace=cordillera.locks', body: 'other' })
  const answer = await served.send({ method: 'POST', path: '/v1/locks?name=a&id=me' })
  expect(answer.json()).toMatchObject({ code: 'CONFLICT' })
})

it('keeps to waitMs when the cluster does not answer', async () => {
  const served = await serveFake()
  onTestFinished(() => served.close())
  vi.spyOn(served.node.router, 'scan').mockReturnValue(new Promise(() => {}))
  const answers = await Promise.all([
    served.send({ method: 'POST', path: '/v1/locks?name=a&id=me&waitMs=1' }),
    served.get('/v1/locks?name=a&not=0&waitMs=1'),
  ])
  expect(answers.map(({ status }) => status)).toEqual([504, 503])
})
