import type { Keyspaces } from '@cordillera/api'
import { DEFAULT_KEYSPACE } from '@cordillera/ranges'
import type { AddCommand, CommandContext } from '../command-context.js'

/** How long a command waits for the list of keyspaces, which an outage of any range can hold up. */
const LIST_MS_MAX = 2_000

/** Makes the commands that take `--hashed` call {@link warnOfNamesake} if a keyspace is named. */
export function withNamesakeWarning(add: AddCommand): AddCommand {
  return (syntax, description, run) => {
    const command: ReturnType<AddCommand> = add(syntax, description, async (context) => {
      const { keyspace, maxStalenessMs } = context.flags
      const takesHashed = command.options.some(({ long }) => long === '--hashed')
      // For these two, an extra request costs so little that they check the default keyspace too.
      const isBulk = ['import', 'export'].includes(command.name())
      // A stale read must not wait for leaders.
      if (takesHashed && (keyspace !== undefined || isBulk) && maxStalenessMs === undefined)
        await warnOfNamesake(context)
      await run(context)
    })
    return command
  }
}

/** One name stands for a plain and a hashed keyspace. Warns if the one not chosen has entries. */
async function warnOfNamesake({ client, flags, io, isJson }: CommandContext): Promise<void> {
  const { keyspace = DEFAULT_KEYSPACE } = flags
  const hasNamesake = await client
    .json<Keyspaces>('/v1/keyspaces', { silenceMs: LIST_MS_MAX })
    .then(({ keyspaces }) => keyspaces.some(({ name, hashed }) => name === keyspace && hashed === !flags.hashed))
    .catch(() => false)
  if (!hasNamesake) return
  const [kind, advice] = flags.hashed
    ? ['plain', 'leave out --hashed']
    : ['hashed', `give --keyspace ${keyspace} --hashed`]
  const warning = `A separate, ${kind} keyspace is also named "${keyspace}", and has entries. To use it, ${advice}.`
  io.err(`${isJson ? JSON.stringify({ warning }) : warning}\n`)
}
