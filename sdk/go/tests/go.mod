// Tests of the SDK, which `dunlin plugin new` doesn't copy.
module tests

go 1.25.0

require dunlin v0.0.0

require go.bytecodealliance.org/pkg v0.2.2 // indirect

replace dunlin => ../sdk
