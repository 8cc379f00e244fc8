import { once } from 'node:events'
import { fstatSync, writeFileSync } from 'node:fs'
import { makePrivate } from './output/private-output.js'
import { runProgram } from './program.js'
import { hasHungUp, setSignalDefaults } from './signals.js'

let exitsWithOutput = false

function onOutputError(error: NodeJS.ErrnoException): void {
  // The reader has closed the pipe, as in `cordillera kv scan | head`, or the terminal is gone. The
  // command must still finish its work, and report how that went.
  if (error.code === 'EPIPE' || hasHungUp(1)) {
    if (exitsWithOutput) process.exit()
    return
  }
  process.stderr.write(`cordillera: INTERNAL: cannot write to standard output: ${error.message}\n`)
  process.exit(1)
}

/** `process.stdout` ignores a partial write to a file, so a full disk would cut the output silently. */
function writeToFile(content: string | Uint8Array): void {
  try {
    writeFileSync(1, content)
  } catch (error) {
    onOutputError(error as NodeJS.ErrnoException)
  }
}

setSignalDefaults()
process.stdout.on('error', onOutputError)
// There is nowhere left to report this error.
process.stderr.on('error', () => {})

void runProgram(process.argv.slice(2), {
  environment: process.env,
  stdin: process.stdin,
  isTerminal: process.stdin.isTTY === true,
  isOutTerminal: process.stdout.isTTY === true,
  out: fstatSync(1).isFile() ? writeToFile : (content) => void process.stdout.write(content),
  makeOutPrivate: () => makePrivate(1),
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
