import { once } from 'node:events'
import { runProgram } from './program.js'

process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  // The reader has closed the pipe, as in `cordillera kv scan | head`.
  if (error.code === 'EPIPE') process.exit()
  process.stderr.write(`cordillera: INTERNAL: cannot write to standard output: ${error.message}\n`)
  process.exit(1)
})
// There is nowhere left to report this error.
process.stderr.on('error', () => {})

void runProgram(process.argv.slice(2), {
  environment: process.env,
  stdin: process.stdin,
  isTerminal: process.stdin.isTTY === true,
  out: (content) => void process.stdout.write(content),
  drained: async () => {
    if (process.stdout.writableNeedDrain) await once(process.stdout, 'drain')
  },
  err: (text) => void process.stderr.write(text),
}).then((status) => {
  process.exitCode = status
})
