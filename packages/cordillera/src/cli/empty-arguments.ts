import { invalidConfig } from '@cordillera/runtime'
import type { Command } from 'commander'

/** Values, bounds, and filters that show no data. `kv clear` has a better error. */
const MAY_BE_EMPTY: Readonly<Record<string, readonly string[]>> = {
  'kv put': ['value'],
  'kv scan': ['--start', '--end', '--cursor'],
  'kv watch': ['--start', '--end'],
  'kv clear': ['--prefix'],
  'range ls': ['--key', '--cursor'],
  'range scatter': ['--prefix'],
  'lock run': ['--value', 'COMMAND'],
}

/**
 * An empty argument is usually an unset shell variable. As a prefix it would select every key, as a
 * path the current directory, and as a list of roles none. Throws CONFIG_INVALID.
 */
export function refuseEmptyArguments(command: Command): void {
  const allowed = MAY_BE_EMPTY[`${command.parent?.name()} ${command.name()}`] ?? []
  const given: [string, unknown][] = [
    ...command.options.map((option): [string, unknown] => [
      option.long!,
      command.getOptionValue(option.attributeName()),
    ]),
    ...command.registeredArguments.map((argument, i): [string, unknown] => [argument.name(), command.processedArgs[i]]),
  ]
  for (const [name, value] of given) {
    if ([value].flat().includes('') && !allowed.includes(name))
      throw invalidConfig(`${name} must not be empty; is a shell variable unset? Give it a value, or leave it out`)
  }
}
