import { ClassicLevel, type DatabaseOptions } from '#checked-level'
import binding from '#checked-level/binding'
import { invalidConfig } from '../errors.js'

/** Throws `CONFIG_INVALID` with the remedy if LevelDB's binary did not load. */
export function assertLevelDbLoaded(): void {
  if (binding.failure) throw invalidConfig(binding.failure.detail, binding.failure.cause)
}

/** Our private copy of `classic-level`, which verifies every block that it reads. */
export class CheckedLevel<K = string, V = string> extends ClassicLevel<K, V> {
  constructor(location: string, options?: DatabaseOptions<K, V>) {
    assertLevelDbLoaded()
    super(location, options)
  }
}
