package memory

import (
	"cmp"
	"iter"
	"slices"
)

// maxRun bounds the numbers that one change of a sortedSet moves.
const maxRun = 256

// sortedSet is an ordered set of numbers. One slice would not do: each short transaction adds and removes a due time
// in front of those of all the sagas that wait.
type sortedSet struct {
	// runs are ascending, within each and from one to the next. None is empty, unless it is the only one: that is kept
	// so that a quiet store allocates nothing.
	runs [][]int64
}

// locate returns the place of the lowest number that is not below n, or else the end of the last run. There must be a run.
func (s *sortedSet) locate(n int64) (run, index int) {
	run, _ = slices.BinarySearchFunc(s.runs[:len(s.runs)-1], n, func(r []int64, n int64) int { return cmp.Compare(r[len(r)-1], n) })
	index, _ = slices.BinarySearch(s.runs[run], n)
	return run, index
}

// add adds a number that is not in the set.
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
	s.runs[run] = grown[:maxRun/2]
	s.runs = slices.Insert(s.runs, run+1, slices.Clone(grown[maxRun/2:]))
}

// remove removes a number that is in the set.
func (s *sortedSet) remove(n int64) {
	run, index := s.locate(n)
	s.runs[run] = slices.Delete(s.runs[run], index, index+1)
	if len(s.runs[run]) == 0 && len(s.runs) > 1 {
		s.runs = slices.Delete(s.runs, run, run+1)
	}
}

// from returns the lowest number that is not below n.
func (s *sortedSet) from(n int64) (int64, bool) {
	if s.runs == nil {
		return 0, false
	}
	run, index := s.locate(n)
	if index == len(s.runs[run]) {
		return 0, false
	}
	return s.runs[run][index], true
}

// all has the numbers in ascending order.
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
