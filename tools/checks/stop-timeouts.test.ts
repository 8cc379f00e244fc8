import { readFileSync } from 'node:fs'
import { BALANCER_WAIT_MS_MAX, NODE_STOP_TIMEOUT_MS, SUPERVISOR_STOP_TIMEOUT_MS } from '@cordillera/base'
import { expect, test } from 'vitest'

/** The pattern captures a number of seconds. */
function timeoutMsIn(deployFile: string, pattern: RegExp) {
  const text = readFileSync(new URL(`../../packages/cordillera/deploy/${deployFile}`, import.meta.url), 'utf8')
  return 1_000 * Number(pattern.exec(text)![1])
}

test('a node stops before Compose kills it', () => {
  const graceMs = timeoutMsIn('compose.yaml', /stop_grace_period: (\d+)s/)
  expect(BALANCER_WAIT_MS_MAX + NODE_STOP_TIMEOUT_MS).toBeLessThan(graceMs)
})

test('a supervisor stops before systemd kills it', () => {
  expect(SUPERVISOR_STOP_TIMEOUT_MS).toBeLessThan(timeoutMsIn('cordillera.service', /TimeoutStopSec=(\d+)/))
})
