import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { COMMANDS } from './results/commands.ts'
import { readFlags } from './support/flags.ts'

/** Runs every command whose figures the documents cite. It goes on after a failure. */
const flags = readFlags('results', {
  minutes: { help: 'time limit of the whole run', default: 240 },
  each: { help: 'time limit of one command, in minutes', default: 30 },
})

const RUN = fileURLToPath(new URL('run.ts', import.meta.url))
const endMs = performance.now() + flags.minutes * 60_000

const outcomes: string[] = []
for (const command of COMMANDS) {
  console.log(`$ npm run bench -- ${command}`)
  const startMs = performance.now()
  const limitMs = Math.min(flags.each * 60_000, endMs - startMs)
  const outcome = limitMs > 0 ? await run(command, limitMs) : 'skipped'
  const seconds = ((performance.now() - startMs) / 1_000).toFixed(0)
  outcomes.push(`${outcome.padEnd(10)}${seconds.padStart(4)} s  ${command}`)
  console.log(`\n${outcomes.at(-1)}\n`)
  if (outcome !== 'ok') process.exitCode = 1
}
console.log(outcomes.join('\n'))

async function run(command: string, limitMs: number) {
  const args = [RUN, ...command.split(' '), '--data', flags.data]
  // The signal goes to a process group, because a benchmark may be blocked on a process of its own.
  const child = spawn(process.execPath, args, { stdio: 'inherit', detached: true })
  let isStopped = false
  const stop = () => {
    isStopped = true
    process.kill(-child.pid!, 'SIGTERM')
  }
  const timer = setTimeout(stop, limitMs)
  process.on('exit', stop)
  const [code] = await once(child, 'exit')
  clearTimeout(timer)
  process.off('exit', stop)
  if (code === 0) return 'ok'
  return isStopped ? 'timed out' : 'failed'
}
