// Package compress compresses and decompresses frame bodies and undo records, in the formats that Java Seata uses. A
// compressor is selected by Seata's numeric id. Start with [Pool.Append] and [Pool.Expand].
//
// Compressed input is untrusted, so the decompressed size is limited. Most formats declare that size: gzip and zip at
// the end, zstd at the beginning, and lz4 before each block. Before any memory is allocated, the declared size is
// checked against the caller's limit and against the format's maximum compression ratio. Exactly that much memory is
// then allocated, once. A body that turns out longer or shorter is reported as damaged.
//
// Deflater and bzip2 do not declare a size. If such input does not fit the available buffer, it is decompressed twice:
// the first pass only measures the size, and discards the output.
//
// The container formats match the Java classes under org.apache.seata.compressor. Two of them are unusual: zip is a
// single entry without the central directory that ends a zip file, and bzip2 lacks the leading bytes "BZ". 7z (sevenz)
// is refused with an error that names it. Seata has no class for it before release 2.6, and decompressing it needs
// random access.
package compress
