import { once } from 'node:events'
import { runProgram } from './program.js'

let exitsWithOutput = false
process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  // The reader has closed the pipe, as in `cordillera kv scan | head`. The command must still finish
  // its work, and report how that went.
  if (error.code === 'EPIPE') return exitsWithOutput ? process.exit() : undefined
  process.stderr.write(`cordillera: INTERNAL: cannot write to standard output: ${error.message}\n`)
  process.exit(1)
})
// There is nowhere left to report this error.
process.stderr.on('error', () => {})

void runProgram(process.argv.slice(2), {
  environment: process.env,
  stdin: process.stdin,
  isTerminal: process.stdin.isTTY === true,
  isOutTerminal: process.stdout.isTTY === true,
  out: (content) => void process.stdout.write(content),
  drained: async () => {
    if (process.stdout.writableNeedDrain) await once(process.stdout, 'drain')
  },
  exitWhenOutputCloses: () => {
    exitsWithOutput = true
  },
  err: (text) => void process.stderr.write(text),
  errColumns: () => (process.env.TERM === 'dumb' ? undefined : process.stderr.columns),
  clearErrLine: () => void process.stderr.write('\r\x1b[K'),
}).then((status) => {
  process.exitCode = status
})
