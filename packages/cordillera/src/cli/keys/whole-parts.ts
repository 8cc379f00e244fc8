import { needsWholeParts, tryShowTuple } from '@cordillera/base'
import { invalidConfig } from '@cordillera/runtime'
import type { Command } from 'commander'
import type { CommandContext } from '../command-context.js'
import { cellText } from '../output/table.js'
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
  const { prefix, encoding, wholeParts } = flags
  if (prefix === undefined && wholeParts !== undefined) throw invalidConfig('--whole-parts needs a --prefix')
  if (prefix === undefined || wholeParts !== undefined) return wholeParts === true || undefined
  const bytes = encoding === undefined ? parseKey(String(prefix)) : bytesFromApi(String(prefix), String(encoding))
  if (!needsWholeParts(bytes)) return undefined
  io.err(`Matching whole parts of ${cellText(tryShowTuple(bytes)!)}; to match bytes, add --no-whole-parts\n`)
  return true
}
