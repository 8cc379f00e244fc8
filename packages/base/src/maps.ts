/** Like the proposed `Map.prototype.getOrInsertComputed`, which Node.js 20 lacks. */
export function getOrAdd<Key, Value>(map: Map<Key, Value>, key: Key, create: () => NoInfer<Value>): Value {
  let value = map.get(key)
  if (value === undefined) {
    value = create()
    map.set(key, value)
  }
  return value
}
