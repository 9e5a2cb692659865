package image

import (
	"slices"
	"unicode/utf16"
)

// javaOrder returns the fields of a composite key in the order in which Java clients write them into a lock key. With
// any other order, Go and Java services would not see each other's locks.
//
// Java iterates over a HashMap of the column names (TableMeta.getPrimaryKeyMap). So the order is that of the names'
// hash buckets, not the order of the key or of the table.
func javaOrder(key []Field) []Field {
	if len(key) < 2 {
		return key
	}
	ordered := make([]Field, len(key)) // slices.Clone would move every key to the heap
	copy(ordered, key)                 // within a bucket, the map keeps the order of insertion
	buckets := uint32(16)              // HashMap's initial capacity
	for len(key) > int(buckets/4*3) {
		buckets *= 2 // the map grows when it is three quarters full
	}
	slices.SortStableFunc(ordered, func(a, b Field) int {
		return int(hashBucket(a.Name, buckets)) - int(hashBucket(b.Name, buckets))
	})
	return ordered
}

// hashBucket returns the index of name's bucket in a Java HashMap with the given number of buckets.
func hashBucket(name string, buckets uint32) uint32 {
	h := uint32(0)
	for _, unit := range utf16.Encode([]rune(name)) {
		h = 31*h + uint32(unit) // String.hashCode
	}
	return (h ^ h>>16) & (buckets - 1)
}
