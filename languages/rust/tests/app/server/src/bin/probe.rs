//! A second program, which checks the server's port.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    std::net::TcpStream::connect(format!("127.0.0.1:{}", std::env::var("PORT")?))?;
    println!("open");
    Ok(())
}
