/** Draws rank r, counted from 0, with a probability proportional to 1 / (r + 1) ** exponent. */
export class Zipf {
  #sums

  constructor(count, exponent) {
    this.#sums = new Float64Array(count)
    let sum = 0
    for (let rank = 0; rank < count; rank++) {
      sum += 1 / (rank + 1) ** exponent
      this.#sums[rank] = sum
    }
  }

  draw() {
    const at = Math.random() * this.#sums[this.#sums.length - 1]
    let [low, high] = [0, this.#sums.length - 1]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.#sums[middle] < at) low = middle + 1
      else high = middle
    }
    return low
  }
}
