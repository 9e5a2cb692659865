package memory

import (
	"cmp"
	"iter"
	"slices"
)

// maxRun is the maximum length of a run. It limits how many numbers one change of a sortedSet has to shift.
const maxRun = 256

// sortedSet is an ordered set of numbers, stored as a list of short sorted slices
// (runs). A single slice would be too slow for the index of the times at which
// transactions time out. Each short transaction adds and removes its time in front
// of the times of all waiting sagas, which would shift them all.
type sortedSet struct {
	// runs holds the numbers in ascending order, within each run and across runs. Empty runs are removed. Only the last
	// remaining run is kept when it is empty, so that a nearly idle store does not allocate.
	runs [][]int64
}

// locate returns the position of the lowest number that is at least n. If there is none, it returns the end of the last
// run. s.runs must not be empty.
func (s *sortedSet) locate(n int64) (run, index int) {
	// Find the first run whose last number is at least n. The last run is the fallback, and may be empty.
	compareLast := func(r []int64, n int64) int { return cmp.Compare(r[len(r)-1], n) }
	run, _ = slices.BinarySearchFunc(s.runs[:len(s.runs)-1], n, compareLast)
	index, _ = slices.BinarySearch(s.runs[run], n)
	return run, index
}

// add inserts n, which must not be in the set.
func (s *sortedSet) add(n int64) {
	if s.runs == nil {
		s.runs = make([][]int64, 1)
	}
	run, index := s.locate(n)
	grown := slices.Insert(s.runs[run], index, n)
	if len(grown) <= maxRun {
		s.runs[run] = grown
		return
	}
	// The run is too long, so split it in half.
	s.runs[run] = grown[:maxRun/2]
	s.runs = slices.Insert(s.runs, run+1, slices.Clone(grown[maxRun/2:]))
}

// remove deletes n, which must be in the set.
func (s *sortedSet) remove(n int64) {
	run, index := s.locate(n)
	s.runs[run] = slices.Delete(s.runs[run], index, index+1)
	if len(s.runs[run]) == 0 && len(s.runs) > 1 {
		s.runs = slices.Delete(s.runs, run, run+1)
	}
}

// ceiling returns the lowest number that is at least n, or false if there is none.
func (s *sortedSet) ceiling(n int64) (int64, bool) {
	if s.runs == nil {
		return 0, false
	}
	run, index := s.locate(n)
	if index == len(s.runs[run]) {
		return 0, false
	}
	return s.runs[run][index], true
}

// all iterates over the numbers in ascending order.
func (s *sortedSet) all() iter.Seq[int64] {
	return func(yield func(int64) bool) {
		for _, run := range s.runs {
			for _, n := range run {
				if !yield(n) {
					return
				}
			}
		}
	}
}
