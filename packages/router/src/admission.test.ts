import { expect, it } from 'vitest'
import { Admission } from './admission.js'
import { defaultRouterLimits } from './limits.js'
import { newRouterStats } from './router-stats.js'

it('transaction steps delay a drain, and block operations at ten times the limit', async () => {
  const stats = newRouterStats()
  const admission = new Admission({ ...defaultRouterLimits, operationsMax: 2 }, stats)
  expect(admission.tryAdmit('a', 1)).toBeUndefined()
  const steps = Array.from({ length: 20 }, () => admission.admitStep(() => {}))
  expect(stats.operationsWaiting).toBe(1)
  expect(admission.tryAdmit('b', 1)?.code).toBe('OVERLOADED')
  steps.pop()!(undefined, undefined)
  admission.onAnswered(1)
  expect(admission.tryAdmit('b', 1)).toBeUndefined()
  let isDrained = false
  const drained = admission.drain().then(() => (isDrained = true))
  admission.onAnswered(2)
  await Promise.resolve()
  expect([stats.operationsWaiting, isDrained]).toEqual([0, false])
  for (const onDone of steps) onDone(undefined, undefined)
  admission.onAnswered(steps.length)
  await drained
})
