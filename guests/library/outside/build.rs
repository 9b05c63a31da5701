//! Generates the service without `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    Ok(tonic_prost_build::compile_fds(protox::compile(["bank.proto"], ["."])?)?)
}
