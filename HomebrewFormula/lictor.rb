# Compiles the agent on a Mac. `docs/macos-and-windows.md` has the commands.
class Lictor < Formula
  desc "Service discovery, health checks and configuration with Consul's protocols"
  homepage "https://github.com/lictor-agent/lictor"
  license any_of: ["MIT", "Apache-2.0"]
  head "https://github.com/lictor-agent/lictor.git", branch: "main"

  depends_on "rust" => :build

  def install
    system "cargo", "install", *std_cargo_args(path: "agent-std")
    system "cargo", "install", *std_cargo_args(path: "agent-std/defmt")
    generate_completions_from_executable(bin/"lictor", "completion")
    system bin/"lictor", "man", man1

    # A server of its own, which keeps its data and is only reached from this Mac.
    (buildpath/"agent.hcl").write <<~HCL
      server = true
      bootstrap_expect = 1
      bind_addr = "127.0.0.1"
      data_dir = "#{var}/lictor"
    HCL
    (etc/"lictor").install "agent.hcl"
  end

  service do
    run [opt_bin/"lictor", "agent", "-config-dir=#{etc}/lictor"]
    keep_alive true
    log_path var/"log/lictor.log"
    error_log_path var/"log/lictor.log"
  end

  test do
    assert_equal 44, shell_output("#{bin}/lictor keygen").strip.length
    assert_match "valid", shell_output("#{bin}/lictor validate #{etc}/lictor 2>&1")
  end
end
