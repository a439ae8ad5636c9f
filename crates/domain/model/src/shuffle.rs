//! Random permutations that are computed on demand.

/// The maximum number of moved elements in [`Order::Sparse`].
const SPARSE_MAX: usize = 24;

/// A lazy Fisher-Yates shuffle: returns the numbers below a bound in random order, and only does the work for the returned ones.
#[derive(Debug)]
pub struct Shuffle {
    rng_state: u64,
    bound: usize,
    drawn: usize,
    order: Order,
}

/// The permutation so far. In the sparse form, positions that are not listed contain their own number.
#[derive(Debug)]
enum Order {
    Sparse(Vec<(usize, usize)>),
    Full(Vec<usize>),
}

impl Shuffle {
    /// Creates the permutation that a seed determines.
    pub fn new(bound: usize, seed: u64) -> Self {
        Self { rng_state: seed, bound, drawn: 0, order: Order::Sparse(Vec::new()) }
    }

    /// Returns a random number below `bound`, which must not be 0.
    ///
    /// The generator is SplitMix64. The multiplication has a bias of at most 2^-64 per number.
    fn next_below(&mut self, bound: usize) -> usize {
        self.rng_state = self.rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.rng_state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        let product = u128::from(mixed) * bound as u128;
        usize::try_from(product >> 64).unwrap_or(0)
    }

    fn densify(&mut self) {
        if let Order::Sparse(moved) = &self.order
            && moved.len() >= SPARSE_MAX
        {
            let mut whole: Vec<usize> = (0..self.bound).collect();
            for (position, number) in moved {
                whole[*position] = *number;
            }
            self.order = Order::Full(whole);
        }
    }
}

impl Iterator for Shuffle {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        if self.drawn == self.bound {
            return None;
        }
        let front = self.drawn;
        let chosen = front + self.next_below(self.bound - front);
        self.drawn += 1;
        self.densify();
        match &mut self.order {
            Order::Full(whole) => {
                whole.swap(front, chosen);
                Some(whole[front])
            }
            Order::Sparse(moved) => {
                let at = |moved: &[(usize, usize)], wanted| {
                    moved.iter().position(|(position, _)| *position == wanted)
                };
                let at_front = at(moved, front).map(|it| moved[it].1).unwrap_or(front);
                if chosen == front {
                    return Some(at_front);
                }
                // Move the front element to the chosen position. The front position isn't read again.
                match at(moved, chosen) {
                    Some(it) => Some(std::mem::replace(&mut moved[it].1, at_front)),
                    None => {
                        moved.push((chosen, at_front));
                        Some(chosen)
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shuffle_is_a_permutation() {
        for bound in [0, 1, 2, 5, 23, 24, 25, 26, 100, 1000] {
            for seed in 0..20 {
                let mut drawn: Vec<usize> = Shuffle::new(bound, seed).collect();
                drawn.sort_unstable();
                assert_eq!(drawn, (0..bound).collect::<Vec<_>>(), "{bound} {seed}");
            }
        }
    }

    #[test]
    fn all_orders_are_equally_likely() {
        let mut counts = std::collections::BTreeMap::new();
        let rounds = 24_000;
        for seed in 0..rounds {
            let order: Vec<usize> = Shuffle::new(4, seed * 7919).collect();
            *counts.entry(order).or_insert(0_u64) += 1;
        }
        assert_eq!(counts.len(), 24);
        for (order, count) in counts {
            // The expected count is 1,000, and five standard deviations are 155.
            assert!(count.abs_diff(1000) < 160, "{order:?} {count}");
        }
    }

    #[test]
    fn first_numbers_are_uniform() {
        let mut counts = vec![0_u64; 50];
        for seed in 0..100_000 {
            for number in Shuffle::new(50, seed).take(3) {
                counts[number] += 1;
            }
        }
        // The expected count is 6,000, with a standard deviation of 75.
        assert!(counts.iter().all(|count| count.abs_diff(6000) < 450));
    }
}
