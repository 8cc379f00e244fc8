import { createInterface } from 'node:readline'
import { every } from '@cordillera/base'
import { SystemClock } from '@cordillera/runtime'
import { setSignalDefaults } from '../signals.js'
import { JobProcesses } from './job-processes.js'
import type { WatchdogMessage } from './watchdog.js'

/** The job may be killed this late, which is small beside the lock's margin of seconds. */
const TICK_MS = 100

// A command that kills `lock run` by name, such as `killall node`, must not match this process.
process.title = 'job-watchdog'
setSignalDefaults()
// systemd signals all processes at once. `lock run` decides what follows.
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => {})

const clock = new SystemClock()
let job: JobProcesses | undefined
let deadlineMs = Number.POSITIVE_INFINITY

async function exitAfterJob(): Promise<void> {
  await job?.ended()
  process.exit()
}

every(clock, TICK_MS, () => {
  if (clock.upMs() >= deadlineMs) job?.kill('SIGKILL')
})
createInterface({ input: process.stdin })
  .on('line', (line) => {
    const message: WatchdogMessage = JSON.parse(line)
    deadlineMs = message.deadlineMs ?? deadlineMs
    if (message.job !== undefined) job = new JobProcesses(message.job)
    if (message.job?.pid !== undefined) void exitAfterJob()
  })
  // The pipe closes when `lock run` dies, however that happens.
  .on('close', () => {
    job?.kill('SIGTERM')
    void exitAfterJob()
  })
