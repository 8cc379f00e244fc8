import { invalidConfig, refuseStrayCharacters } from '@cordillera/runtime'
import type { Command } from 'commander'

/** Values, lower bounds, and filters that show no data. `kv clear` has a better error. */
const MAY_BE_EMPTY: Readonly<Record<string, readonly string[]>> = {
  'kv put': ['value'],
  'kv scan': ['--start', '--cursor'],
  'kv count': ['--start'],
  'kv watch': ['--start'],
  'kv clear': ['--prefix'],
  'range ls': ['--key', '--cursor'],
  'range scatter': ['--prefix'],
  'lock run': ['--value', 'COMMAND'],
}

/** Users' own text, which is passed on as it is. */
const VERBATIM = ['value', '--value', 'COMMAND']

/**
 * Refuses the slips of shell scripts with CONFIG_INVALID. An empty argument is usually an unset
 * variable. As a prefix it would select every key, as a path the current directory, and as a list
 * of roles none.
 */
export function checkArguments(command: Command): void {
  const mayBeEmpty = MAY_BE_EMPTY[`${command.parent?.name()} ${command.name()}`] ?? []
  const given = [
    ...command.options.map((option) => ({
      name: option.long!,
      placeholder: /<(.+)>/.exec(option.flags)?.[1],
      value: command.getOptionValue(option.attributeName()),
    })),
    ...command.registeredArguments.map((argument, i) => ({
      name: argument.name(),
      placeholder: argument.name(),
      value: command.processedArgs[i],
    })),
  ]
  for (const { name, placeholder, value } of given) {
    for (const text of [value].flat()) {
      if (text === '' && !mayBeEmpty.includes(name))
        throw invalidConfig(`${name} must not be empty; is a shell variable unset?`)
      if (typeof text === 'string' && !VERBATIM.includes(name)) refuseStrayCharacters(name, text, placeholder)
    }
  }
}
