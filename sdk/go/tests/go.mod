// Tests of the SDK, which `dunlin plugin new` doesn't copy.
module tests

go 1.27.1

require dunlin v0.0.0

require go.bytecodealliance.org/pkg v0.4.0 // indirect

replace dunlin => ../sdk
