import { inspect } from 'node:util'
import { run } from './drive.ts'
import { DriveFaultTrial, type TrialOptions } from './trial.ts'

/** The process that run.ts starts in new namespaces. It runs one scenario to its first failure. */

const { name, ...options } = JSON.parse(process.argv[2]!) as TrialOptions & { name: string }
run('ip', 'link', 'set', 'lo', 'up')
const trial = new DriveFaultTrial(options)
process.on('uncaughtException', (error) => {
  trial.printSummary()
  console.log(inspect(error, { depth: 5 }))
  trial.saveEvidence(error)
  process.exit(1)
})
const { default: runScenario } = await import(`./scenarios/${name}.ts`)
await runScenario(trial)
trial.printSummary()
process.exit(0)
