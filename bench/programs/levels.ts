import { type Build, importFrom } from '../support/checkouts.ts'
import type { LevelClass } from './program.ts'

/**
 * The class of a build, or else of `classic-level`, which syncs all writes or none. It is a subclass,
 * because some programs construct the database themselves, and none passes `sync` to a write.
 */
export async function levelClassOf(build: Build | undefined, sync: boolean): Promise<LevelClass> {
  if (build === undefined) {
    const { ClassicLevel } = await import('classic-level')
    return sync ? syncing(ClassicLevel as unknown as new () => Writer) : ClassicLevel
  }
  const { ClassicLevel } = await importFrom(build, 'index')
  return class extends ClassicLevel {
    constructor(directory: string, options?: object) {
      super(directory, { ...options, sync })
    }
  } as unknown as LevelClass
}

/** The private methods of `abstract-level` through which all writes but `clear` pass. */
interface Writer {
  _put(key: unknown, value: unknown, options: object): Promise<void>
  _del(key: unknown, options: object): Promise<void>
  _batch(operations: unknown, options: object): Promise<void>
  _chainedBatch(): { _write(options: object): Promise<void> }
}

function syncing(Base: new () => Writer): LevelClass {
  return class extends Base {
    override _put(key: unknown, value: unknown, options: object) {
      return super._put(key, value, { ...options, sync: true })
    }
    override _del(key: unknown, options: object) {
      return super._del(key, { ...options, sync: true })
    }
    override _batch(operations: unknown, options: object) {
      return super._batch(operations, { ...options, sync: true })
    }
    override _chainedBatch() {
      const batch = super._chainedBatch()
      const write = batch._write.bind(batch)
      batch._write = (options) => write({ ...options, sync: true })
      return batch
    }
  } as unknown as LevelClass
}
