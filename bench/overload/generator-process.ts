/** The child process in which `SteadyLoad` runs a `Generator`. */
import { type Command, Generator, type Reply } from './generator.ts'

let generator: Generator

process.on('message', async (message: Command) => {
  switch (message.kind) {
    case 'open':
      generator = new Generator(message, performance, () => process.send!({ kind: 'opened' } satisfies Reply))
      setInterval(() => generator.pump(), 1)
      break
    case 'begin':
      generator.begin(message)
      break
    case 'finish':
      process.send!({ kind: 'finished', figures: await generator.finish() } satisfies Reply, () => process.exit(0))
  }
})
process.on('disconnect', () => process.exit(0))
