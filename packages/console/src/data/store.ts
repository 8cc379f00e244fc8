import { useSyncExternalStore } from 'react'

/** A value outside React. `use` is a hook that renders its component again after each change. */
export function createStore<T>(initial: T) {
  let value = initial
  const listeners = new Set<() => void>()
  const get = (): T => value
  const subscribe = (listener: () => void): (() => void) => {
    listeners.add(listener)
    return () => listeners.delete(listener)
  }
  return {
    get,
    use: function useValue(): T {
      return useSyncExternalStore(subscribe, get)
    },
    set(next: T): void {
      value = next
      for (const listener of listeners) listener()
    },
  }
}
