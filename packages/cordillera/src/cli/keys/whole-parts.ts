import { needsWholeParts, tryShowTuple } from '@cordillera/base'
import { invalidConfig } from '@cordillera/runtime'
import type { Command } from 'commander'
import type { CommandContext, CommandFlags } from '../command-context.js'
import { bytesFromApi, parseKey } from './key-arguments.js'

/** Adds the flags that {@link wholePartsOf} reads to a command that has `--prefix`. */
export function withWholeParts(command: Command): Command {
  return command
    .option('--whole-parts', 'match whole parts; the default for a tuple')
    .option('--no-whole-parts', 'match bytes, even if the prefix is a tuple')
}

/**
 * Returns true if `--prefix` must match whole parts of a tuple. Other binary keys can look like a
 * tuple by chance, so it tells the user whenever it has decided this by itself.
 */
export function wholePartsOf({ flags, io }: Pick<CommandContext, 'flags' | 'io'>): true | undefined {
  const tuple = ambiguousTupleOf(flags)
  if (tuple === undefined) return statedWholePartsOf(flags)
  io.err(`Matching whole parts of ${tuple}; to match bytes, add --no-whole-parts\n`)
  return true
}

/**
 * Like {@link wholePartsOf}, but throws CONFIG_INVALID instead of deciding by itself. For a copy,
 * neither guess is safe: one leaves out binary keys, and the other takes another tenant's too.
 */
export function statedWholePartsOf(flags: CommandFlags): true | undefined {
  const { prefix, tuple, wholeParts } = flags
  if (prefix === undefined && wholeParts !== undefined) throw invalidConfig('--whole-parts needs a --prefix')
  const shown = ambiguousTupleOf(flags)
  if (shown === undefined) return (prefix !== undefined && (wholeParts ?? tuple) === true) || undefined
  throw invalidConfig(
    `--prefix may be the tuple ${shown}; if it is, write it so with --tuple, and otherwise add --no-whole-parts`,
  )
}

/** Shows the tuple that the bytes of `--prefix` may be, if that matters and no flag settles it. */
function ambiguousTupleOf(flags: CommandFlags): string | undefined {
  const { prefix, encoding, tuple, wholeParts } = flags
  if (prefix === undefined || tuple || wholeParts !== undefined) return undefined
  const bytes =
    encoding === undefined ? parseKey(String(prefix), flags) : bytesFromApi(String(prefix), String(encoding))
  return needsWholeParts(bytes) ? tryShowTuple(bytes) : undefined
}
