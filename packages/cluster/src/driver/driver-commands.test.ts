import { conflict, ManualClock } from '@cordillera/base'
import { Calls } from '@cordillera/rpc'
import { expect, it } from 'vitest'
import { BY_COMMAND } from '../operators/operators.js'
import { commands } from './commands.js'
import { DriverCommands, type DriverCommandsDeps } from './driver-commands.js'

it.each([
  ['UNAVAILABLE', 'balance-replicas'],
  ['CONFLICT', BY_COMMAND],
])('a split gets %s if its range stays busy with an operator for "%s"', async (code, reason) => {
  const clock = new ManualClock()
  const calls = new Calls(1, { isUp: () => false, ask: () => expect.unreachable() })
  const other = { operatorId: 1, reason, task: { kind: 'change-replicas', rangeId: 2, add: 4 } }
  const operators = { of: () => other, start: () => Promise.reject(conflict('busy')), await: async () => other }
  const driver = { term: { operators }, plans: { plan: async (request: object) => request } }
  new DriverCommands({ calls, clock, driver } as unknown as DriverCommandsDeps)
  await expect(clock.run(calls.ask(1, commands.start, { kind: 'split', rangeId: 2 }))).rejects.toMatchObject({ code })
})
