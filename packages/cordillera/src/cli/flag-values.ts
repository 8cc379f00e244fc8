import { duration, oneOf, type Parse } from '@cordillera/base'
import { parseValue } from '@cordillera/runtime'
import { Argument, Option } from 'commander'
import type { CommandFlags } from './command-context.js'

/** Returns undefined for a flag that is not given. Throws CONFIG_INVALID. */
export function parseFlag<T>(flag: string, text: CommandFlags[string], parse: Parse<T>): T | undefined {
  return text === undefined ? undefined : parseValue(flag, String(text), parse)
}

/** For a flag whose name ends with `-ms`. */
export const parseMs = duration({ bareUnit: 'ms' })

/** Commander's `choices` lists the words in the help, but would take only one letter case. */
export function choiceOption(flags: string, description: string, words: readonly string[]): Option {
  const option = new Option(flags, description).choices(words)
  return option.argParser((text) => parseValue(option.long!, text, oneOf(words)))
}

export function choiceArgument(syntax: string, description: string, words: readonly string[]): Argument {
  const argument = new Argument(syntax, description).choices(words)
  return argument.argParser((text) => parseValue(argument.name(), text, oneOf(words)))
}
